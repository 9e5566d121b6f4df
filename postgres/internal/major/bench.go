package major

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/internal/plan/upgrade"
	"github.com/aiondb/aiondb-ha/postgres/internal/conf"
	"github.com/aiondb/aiondb-ha/postgres/internal/data"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
)

const (
	// oldPort and newPort are parts of the names of the sockets of the private servers. No port is used.
	oldPort, newPort = 4, 5
	// superuserFile has the name of the role that initdb has made, in the workDir. pg_upgrade accepts no other.
	superuserFile = workDir + "/superuser"
	// rulesFile lets everybody in who reaches the socket of a private server, which only the server's user and root do.
	rulesFile = workDir + "/" + conf.RulesFile
	// outputDir is where pg_upgrade keeps its logs, in the new data.
	outputDir = "pg_upgrade_output.d"
	// maxComplaint bounds what an error quotes of a program.
	maxComplaint = 500
)

// bench runs the programs of the new version on the data.NextDir.
type bench struct {
	home      *process.Home
	in        process.Programs
	dir       string
	superuser string
}

func newBench(home *process.Home, o upgrade.Order) (*bench, error) {
	in, err := findPrograms(home, o)
	if err != nil {
		return nil, err
	}
	for _, path := range []string{home.Dir, home.Programs().Bin, in.Bin} {
		if shellText.MatchString(path) {
			return nil, fmt.Errorf("pg_upgrade cannot use the path %q: it must have no quote, $ or backslash", path)
		}
	}
	b := &bench{home: home, in: in, dir: home.Path(data.NextDir)}
	return b, home.Load(superuserFile, &b.superuser)
}

func (b *bench) sockets() string { return b.home.Path(process.RelayDir) }

// create makes an empty database that pg_upgrade accepts for the data, with the configuration of the data. pg_upgrade
// sets the encoding and the locale itself.
func (b *bench) create(ctx context.Context) error {
	control, err := b.home.Control(ctx, b.home.Data())
	if err != nil {
		return err
	}
	args := []string{"-D", b.dir, "--username=" + b.superuser, "--no-sync", "--no-locale", "--encoding=UTF8",
		"--auth=reject", "--wal-segsize=" + strconv.Itoa(process.Number(control["Bytes per WAL segment"])>>20)}
	if control["Data page checksum version"] != "0" {
		args = append(args, "--data-checksums")
	} else if b.in.Major >= 18 {
		args = append(args, "--no-data-checksums")
	}
	if directoryMode(b.home)&0o070 != 0 {
		args = append(args, "--allow-group-access")
	}
	if err := clearData(b.home); err != nil {
		return err
	}
	if _, err := b.in.Run(ctx, "initdb", args...); err != nil {
		return err
	}
	unknown, err := files.Names(b.dir, func(name string) bool {
		return !conf.OfServer(name) && filepath.Ext(name) != ".conf"
	})
	if len(unknown) > 0 { // the node would take it for the operator's
		err = fmt.Errorf("the data of version %d has %s, which this release does not know: upgrade aiondb-ha first",
			b.in.Major, unknown[0])
	}
	return errors.Join(err, data.Furnish(b.home))
}

// directoryMode returns the mode of the data's directories: 0700, or 0750 if the group may read them.
func directoryMode(home *process.Home) os.FileMode {
	if info, err := os.Stat(home.Data()); err == nil {
		return info.Mode()&0o050 | 0o700
	}
	return 0o700
}

// private returns the names and values of settings with which a server on a directory has no effect on others: no
// client, no archive, and no worker that could change a table.
func (b *bench) private(dir string) []string {
	return []string{"data_directory", dir, "hba_file", b.home.Path(rulesFile), "ident_file", os.DevNull,
		"external_pid_file", "", "ssl", "off", "archive_mode", "off", "max_worker_processes", "0", "autovacuum", "off",
		"synchronous_standby_names", "", "primary_conninfo", "", // the latter also marks a start by the node
		"wal_log_hints", "on", "shared_buffers", "128MB", "huge_pages", "off", "logging_collector", "off",
		"log_destination", "stderr", "lc_messages", "C"}
}

// shellOptions returns settings as pg_upgrade passes them through two shells.
func shellOptions(settings ...string) string {
	var options []string
	for pair := range slices.Chunk(settings, 2) {
		options = append(options, "-c "+pair[0]+"='"+pair[1]+"'")
	}
	return strings.Join(options, " ")
}

// command returns a program whose sessions have the settings of the node's. It runs in the workDir.
func (b *bench) command(ctx context.Context, name string, args ...string) *exec.Cmd {
	options := "PGOPTIONS="
	for pair := range slices.Chunk(b.home.Programs().SessionSettings(), 2) {
		options += " -c " + pair[0] + "=" + strings.ReplaceAll(pair[1], " ", `\ `)
	}
	cmd := b.in.Command(ctx, name, args...)
	cmd.Dir, cmd.Env = b.home.Path(workDir), append(cmd.Env, options)
	return cmd
}

// pgUpgrade runs that program. old has the settings for a start on the old data.
func (b *bench) pgUpgrade(ctx context.Context, port int, old []string, more ...string) error {
	out, err := b.command(ctx, "pg_upgrade", append([]string{"--link", "--username=" + b.superuser, "-s", b.sockets(),
		"-b", b.home.Programs().Bin, "-d", b.home.Data(), "-p", strconv.Itoa(port), "-o", shellOptions(old...),
		"-B", b.in.Bin, "-D", b.dir, "-P", strconv.Itoa(newPort), "-O", shellOptions(b.private(b.dir)...)},
		more...)...).CombinedOutput()
	// That script would remove the new data when it has the name of the old.
	if removal := files.Remove(b.home.Path(workDir + "/delete_old_cluster.sh")); err == nil {
		return removal
	}
	return b.failure("pg_upgrade", err, out)
}

var (
	// progress matches what pg_upgrade prints while all is well.
	progress = regexp.MustCompile(`^(Performing |-+$|.*  ok$|Failure, exiting|If pg_upgrade fails|new cluster before)`)
	// cause matches an error of the server. The statement after it may have a password.
	cause = regexp.MustCompile(`(?m)\b(ERROR|FATAL):  .*`)
)

// failure keeps the output and the logs of a program that has failed, and returns an error with their gist.
func (b *bench) failure(name string, err error, out []byte) error {
	logs := b.home.Path(logDir)
	_ = os.RemoveAll(logs) // without the logs, the error still has the gist
	_ = os.Rename(filepath.Join(b.dir, outputDir), logs)
	_ = b.in.Account.MakeDir(logs)
	_ = b.in.Account.WriteUnsynced(filepath.Join(logs, name+".log"), out)
	var gist []string
	if root, err := os.OpenRoot(logs); err == nil { // this process may be root
		gist = findings(root.FS())
		_ = root.Close()
	}
	said := slices.DeleteFunc(strings.Split(string(out), "\n"), progress.MatchString)
	if found := cause.Find(out); found != nil {
		said = []string{string(found)}
	}
	text := strings.Join(strings.Fields(strings.Join(slices.Concat(gist, said), " ")), " ")
	return fmt.Errorf("%s fails: %.*s (logs: %s)", name, maxComplaint, cmp.Or(text, err.Error()), logs)
}

// findings returns the reports of pg_upgrade's checks, and the first error in each log of a restore.
func findings(logs fs.FS) (found []string) {
	reports, _ := fs.Glob(logs, "*/*.txt") // the patterns are valid
	restores, _ := fs.Glob(logs, "*/log/pg_upgrade_[du]*.log")
	for _, name := range slices.Concat(reports, restores) {
		text, _ := fs.ReadFile(logs, name)
		if slices.Contains(restores, name) {
			text = cause.Find(text)
		}
		if len(text) > 0 {
			found = append(found, fmt.Sprintf("%.*s;", maxComplaint/2, strings.TrimSpace(string(text))))
		}
	}
	return found
}

// run runs a program to its end.
func (b *bench) run(ctx context.Context, name string, args ...string) error {
	if out, err := b.command(ctx, name, args...).CombinedOutput(); err != nil {
		return b.failure(name, err, out)
	}
	return nil
}

// serve runs a private server on the new data during use, and shuts it down cleanly. In the mode of pg_upgrade, it
// does not even vacuum to prevent a wraparound.
func (b *bench) serve(ctx context.Context, use func() error) error {
	server := b.command(ctx, "postgres", append([]string{"-b"}, conf.Args(b.dir, append(b.private(b.dir),
		"listen_addresses", "", "unix_socket_directories", b.sockets(), "port", strconv.Itoa(newPort),
		"fsync", "off")...)...)...)
	var out bytes.Buffer
	server.Stdout, server.Stderr = &out, &out
	if err := server.Start(); err != nil {
		return err
	}
	running, ended := context.WithCancel(ctx)
	defer ended()
	exit := make(chan error, 1)
	go func() { exit <- server.Wait(); ended() }()
	var err error
	for starting := true; starting; starting = starting && role.Sleep(running, pace.PollBusy) == nil {
		_, err = b.query(running, "template1", "SELECT")
		starting = err != nil && (pgwire.Code(err) == "" || pgwire.Code(err) == cannotConnectNow)
	}
	if err == nil {
		err = use()
	}
	_ = server.Process.Signal(process.FastShutdown) // an error means that it has ended
	if failure := <-exit; failure != nil {
		return errors.Join(b.failure("postgres", failure, out.Bytes()), stopStaged(b.home))
	}
	return err
}

// cannotConnectNow is the SQLSTATE of a server that starts.
const cannotConnectNow = "57P03"

// query runs statements in a database of the private server.
func (b *bench) query(ctx context.Context, database, sql string) ([][]string, error) {
	conn, err := pgwire.Connect(ctx, b.sockets(), newPort, b.superuser, database,
		append(b.in.SessionSettings(), "client_encoding", "SQL_ASCII")...)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	return conn.Query(ctx, sql)
}
