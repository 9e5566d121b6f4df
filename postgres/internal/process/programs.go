package process

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/aiondb/aiondb-ha/internal/priority"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
)

// Programs runs the programs of one version of PostgreSQL as the server's user.
type Programs struct {
	Bin          string
	Major, Minor int
	Account      files.Account
	Guard        string // the module aiondb_guard; "": none
}

// Command returns a program of PostgreSQL that runs as the server's user.
func (in Programs) Command(ctx context.Context, name string, args ...string) *exec.Cmd {
	priority.ExpectWork()
	cmd := exec.CommandContext(ctx, filepath.Join(in.Bin, name), args...)
	cmd.Dir = "/" // the user may not be able to enter the directory of this process
	cmd.Env = environment(os.Environ(), in.Account)
	// Programs such as initdb start others, which must end with them.
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: in.Account.Credential(), Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = KillAfter
	endWithNode(cmd.SysProcAttr, syscall.SIGKILL)
	return cmd
}

// Run runs a program to its end. The error has what it said.
func (in Programs) Run(ctx context.Context, name string, args ...string) (string, error) {
	out, err := in.Command(ctx, name, args...).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s: %w", name, CommandError(out, err))
	}
	return string(out), nil
}

// maxComplaintLines is how many of a program's last lines an error quotes. The cause is seldom the last.
const maxComplaintLines = 4

// CommandError adds the last lines that a program wrote to its error.
func CommandError(out []byte, err error) error {
	var exit *exec.ExitError
	if errors.As(err, &exit) && len(exit.Stderr) > 0 {
		out = exit.Stderr
	}
	lines := strings.FieldsFunc(string(out), func(r rune) bool { return r == '\n' || r == '\r' })
	if len(lines) == 0 {
		return err
	}
	return fmt.Errorf("%w: %s", err, strings.Join(lines[max(len(lines)-maxComplaintLines, 0):], "; "))
}

// environment returns the variables for PostgreSQL's programs, and so for archive_command. They are those
// of the node, without its secrets, its link to systemd, and what would redirect or translate a program.
func environment(own []string, a files.Account) []string {
	withheld := []string{"AIONDB_", "PG", "LC_", "LANG", "NOTIFY_SOCKET=", "WATCHDOG_", "LISTEN_",
		"CREDENTIALS_DIRECTORY="}
	env := slices.DeleteFunc(slices.Clone(own), func(variable string) bool {
		has := func(prefix string) bool { return strings.HasPrefix(variable, prefix) }
		return slices.ContainsFunc(withheld, has) && !has("PGBACKREST_") && !has("PG_OOM_")
	})
	// Of two values, the last one counts.
	return append(append(env, a.Env...), "LC_ALL=C", "TZ=UTC", "HOME="+a.Home, "USER="+a.Name, "LOGNAME="+a.Name)
}

// SessionSettings returns the settings that the node's queries depend on. At the start of a connection
// they override the configuration and the defaults of roles and databases.
func (in Programs) SessionSettings() []string {
	settings := []string{
		"aiondb_guard.for_node", "on", "role", "none", "search_path", "pg_catalog", "session_preload_libraries", "",
		"local_preload_libraries", "", "default_transaction_isolation", "read committed",
		"default_transaction_read_only", "off", "exit_on_error", "off", "jit", "off", "log_statement", "none",
		"log_min_duration_statement", "-1", "log_duration", "off",
	}
	if in.Major >= 17 {
		settings = append(settings, "event_triggers", "off")
	}
	return append(settings, in.NoTimeouts()...)
}

// NoTimeouts returns the part of SessionSettings that a connection for replication needs. Any role may set it.
func (in Programs) NoTimeouts() []string {
	settings := []string{"statement_timeout", "0", "lock_timeout", "0", "idle_session_timeout", "0",
		"idle_in_transaction_session_timeout", "0"}
	if in.Major >= 17 {
		settings = append(settings, "transaction_timeout", "0")
	}
	return settings
}
