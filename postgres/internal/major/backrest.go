package major

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/aiondb/aiondb-ha/postgres/internal/conf"
)

// backrestUnsupported is the exit status of pgBackRest for a pg_control that it does not know.
const backrestUnsupported = 46

// tryBackrest refuses a version that the pgBackRest of the archive_command could not archive. It lets that program
// create a stanza for the empty database in a scratch repository, so it needs no table of releases.
func (b *bench) tryBackrest(ctx context.Context) error {
	text, err := conf.ReadSettings(b.home.Data(), func(string) {})
	words := strings.Fields(conf.Setting(text, "archive_command"))
	mode := strings.ToLower(conf.Setting(text, "archive_mode"))
	if len(words) == 0 || filepath.Base(words[0]) != "pgbackrest" || mode == "" || mode == "off" {
		return err
	}
	scratch, tool := b.home.Path(workDir+"/pgbackrest"), b.in
	tool.Bin = "" // the PATH counts, as for the server
	cmd := tool.Command(ctx, words[0], "stanza-create", "--no-online", "--no-config", "--stanza=trial",
		"--pg1-path="+b.dir, "--repo1-path="+scratch, "--lock-path="+scratch, "--log-level-file=off")
	cmd.Env = []string{"PATH=" + os.Getenv("PATH")} // its variables could name a real repository
	out, err := cmd.CombinedOutput()
	if exit := new(exec.ExitError); errors.As(err, &exit) && exit.ExitCode() == backrestUnsupported {
		return fmt.Errorf("%s does not support PostgreSQL %d, so archiving and backups would stop: install a later "+
			"pgBackRest on all data nodes, for example from apt.postgresql.org", cmd.Path, b.in.Major)
	} else if err != nil { // that says nothing about the version
		b.home.Log.Warn("cannot tell whether pgBackRest supports the new version", "error", err, "output", string(out))
	}
	return os.RemoveAll(scratch)
}
