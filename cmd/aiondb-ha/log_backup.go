package main

import (
	"errors"

	"github.com/spf13/cobra"

	"github.com/aiondb/aiondb-ha/jsonlstore"
)

func logBackupCommand() *cobra.Command {
	return &cobra.Command{
		Use: "backup DIR COPY", Short: "copy the Raft log of a running program to a new directory",
		Long: "The program may be running: nothing in DIR is locked or changed. COPY gets the log as it was at one\n" +
			"moment, with term, vote and other stable values. cp, tar and rsync can miss a part of the log. The\n" +
			"command then verifies the copy. Copy the program's snapshots afterwards.\n" +
			"\n" +
			"Never start a node on a copy while its cluster runs: it could vote twice in one term. To back up a\n" +
			"cluster of aiondb-ha, use snapshot save.",
		Example: "aiondb-ha log backup /var/lib/app/raft /var/backups/app/raft",
	}
}

func runLogBackup(a *app, in *input) error {
	from, to := in.args[0], a.path(in.args[1])
	var r jsonlstore.Report
	err := a.asOwnerOfCopy(from, to, func() (err error) {
		r, err = jsonlstore.Backup(a.ctx, from, to, foreignCommands)
		return err
	})
	switch {
	case err != nil && a.ctx.Err() != nil:
		return errors.New("interrupted: there is no copy")
	case err != nil:
		return err
	case !r.OK():
		return r.Damage[0]
	case in.json:
		return a.object(newVerdict(r))
	}
	return reportTable(r, a.style()).Write(a.stdout, a.style())
}
