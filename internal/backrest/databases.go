package backrest

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
)

// askInvalid lists the databases that a DROP DATABASE has begun to destroy. That statement sets the limit -2 outside of
// its transaction. Old minor versions set none, and only the missing files tell.
const askInvalid = `SELECT coalesce(string_agg(to_json(datname)::text, ', '), '') AS invalid FROM pg_database ` +
	`WHERE datconnlimit = -2 OR coalesce(pg_database_size(oid), 0) = 0`

var invalidAnswer = regexp.MustCompile(`\t 1: invalid = "(.*)"\t`)

// checkDatabases returns an error if a restored database is invalid. The server must be stopped. The check reads
// pg_database, because the DROP DATABASE can be older than the replayed WAL.
func (t Tool) checkDatabases(ctx context.Context, bin, dir string) (failed error) {
	for _, database := range []string{"postgres", "template0"} { // the first may be the invalid one
		args := append([]string{"--single"}, isolated(dir)...)
		cmd := t.command(ctx, filepath.Join(bin, "postgres"), append(args, "--exit_on_error=on", "--search_path=",
			"--statement_timeout=0", "--session_preload_libraries=", "--log_checkpoints=off", database)...)
		var complaint strings.Builder
		cmd.Stdin, cmd.Stderr = strings.NewReader(askInvalid+"\n"), &complaint
		out, err := cmd.Output()
		switch found := invalidAnswer.FindSubmatch(out); {
		case err != nil || found == nil:
			failed = errors.Join(failed, fmt.Errorf("the list of databases cannot be read in %s: %.*s", database,
				maxComplaintBytes, t.Options.redact(strings.TrimSpace(complaint.String()))), err)
		case len(found[1]) > 0:
			return fmt.Errorf("an unfinished DROP DATABASE has left %s invalid: repeat the command with --to and a "+
				"time before that statement began", found[1])
		default:
			return nil
		}
	}
	return failed
}
