package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/postgres/internal/conf"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/session"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
)

const (
	// sendingDir has the copy that archive_command reads, because the server may recycle the original.
	sendingDir = "archiving"
	// sendTimeout ends a command that hangs. It grows by sendTimePerMB, which allows for a link of 0.5 Mbit/s.
	sendTimeout, sendTimePerMB = time.Minute, 16 * time.Second
	// closeGrace is how long a node that shuts down waits for a command. A killed one can leave half a file.
	closeGrace = 2 * time.Second
	// maxOvertaken is how many refused files in a row an archive_library gets past. Each attempt rewrites their marks.
	maxOvertaken = 64
	// backRestDuplicate is the exit status of pgBackRest for a segment that it has with another checksum.
	backRestDuplicate = 45
)

// job is one attempt to archive a file.
type job struct {
	name      string
	history   []byte // the contents, if this node has no such file
	inherited bool   // it is a segment of another primary, whose own copy may differ in unused bytes
	skipped   bool   // it is the history of a skipped epoch, for which any file of that name will do
	primary   bool   // the server runs as primary
	segment   naming
	began     time.Time
}

// sender archives files beside the server's queue, one at a time.
type sender struct {
	server *process.Server
	chores *session.Session
	spool  *spool
}

// send returns nil if the archive has the file afterwards.
func (s sender) send(life context.Context, j job) error {
	timeout := sendTimeout + time.Duration(j.segment>>20)*sendTimePerMB
	ctx, cancel := context.WithTimeout(context.WithoutCancel(life), timeout)
	defer cancel()
	defer context.AfterFunc(life, func() { time.AfterFunc(closeGrace, cancel) })()
	command, err := conf.Show(ctx, s.server.Home, "archive_command")
	if err != nil {
		return err
	}
	library := ""
	if text, _ := conf.ReadSettings(s.server.Data(), func(string) {}); conf.Setting(text, "archive_library") != "" {
		if library, err = conf.Show(ctx, s.server.Home, "archive_library"); err != nil {
			return err
		}
	}
	if library == "" && (command == "" || command == "(disabled)") {
		return errors.New("there is no archive_command")
	}
	defer os.RemoveAll(s.server.Path(sendingDir)) //nolint:errcheck // the next attempt reports it
	path, err := s.stage(j)
	if err != nil {
		return err
	}
	if library != "" {
		err = s.enqueue(ctx, j, path)
	} else if err = s.run(ctx, command, j.name, path); err != nil {
		err = fmt.Errorf("archive_command fails for %s: %w", j.name, err)
	}
	var exit *exec.ExitError
	if j.inherited && errors.As(err, &exit) && exit.ExitCode() == backRestDuplicate &&
		strings.Contains(command, "pgbackrest") {
		return nil
	}
	if err != nil && s.hasCopy(ctx, j, path) {
		return nil
	}
	return err
}

// stage writes the file of a job to the sendingDir, and returns its path.
func (s sender) stage(j job) (string, error) {
	owner, dir := s.server.Account(), s.server.Path(sendingDir)
	if err := errors.Join(os.RemoveAll(dir), owner.MakeDir(dir)); err != nil {
		return "", err
	}
	from, path := s.spool.path(j.name), filepath.Join(dir, j.name)
	if j.history != nil {
		return path, owner.WriteUnsynced(path, j.history)
	}
	if !files.Exists(from) || isPlaceholder(from) {
		from = s.spool.inWAL(j.name)
	}
	if err := copyWhole(owner, from, path); err != nil {
		return "", err
	}
	f, is := j.segment.file(j.name)
	if isPlaceholder(path) || is && !f.IsHistory() && wal.SystemOfSegment(path, f.Number) == "" {
		return "", fmt.Errorf("%s is damaged: its contents do not match its name", from)
	}
	return path, nil
}

var plainPath = regexp.MustCompile(`^[\w./-]+$`)

// run runs a command for a path in the sendingDir, as the server would. The error does not have the output, because
// that may have credentials, and the status shows the error.
func (s sender) run(ctx context.Context, command, name, path string) error {
	if !plainPath.MatchString(path) { // PostgreSQL quotes nothing, so commands expect a harmless path
		path = filepath.Join("..", sendingDir, filepath.Base(path))
	}
	shell := s.server.Programs().Command(ctx, "sh", "-c",
		strings.NewReplacer("%%", "%", "%f", name, "%p", path, "%r", strings.Repeat("0", 24)).Replace(command))
	shell.Path, shell.Dir = "/bin/sh", s.server.Data()
	shell.Env = append(shell.Env, "PGBACKREST_ARCHIVE_ASYNC=n") // that mode sends only what is in the server's queue
	return shell.Run()
}

// hasCopy reports whether restore_command returns the file of a job.
func (s sender) hasCopy(ctx context.Context, j job, path string) bool {
	command, _ := conf.Show(ctx, s.server.Home, "restore_command") // after an error nothing is confirmed
	fetched := filepath.Join(filepath.Dir(path), "fetched")
	return command != "" && s.run(ctx, command, j.name, fetched) == nil &&
		(files.Equal(path, fetched) || j.skipped && files.Exists(fetched))
}

// enqueue sends a file through the server's queue, because only the server can call an archive_library. It takes the
// file back after a failure.
func (s sender) enqueue(ctx context.Context, j job, staged string) error {
	owner, path, order := s.server.Account(), s.spool.inWAL(j.name), s.spool.status(j.name+ready)
	if !j.primary {
		return errors.New("only a running primary can use archive_library")
	} else if files.Exists(order) {
		return s.overtake(ctx, j.name)
	}
	// A mark does not count while the file is spooled, so none of the following can pass for a success.
	if err := errors.Join(owner.MakeDir(s.spool.path("")), owner.CopyFile(staged, s.spool.path(j.name))); err != nil {
		return err
	}
	if isPlaceholder(path) {
		defer owner.WriteFile(path, []byte(wal.UnusedEpoch)) //nolint:errcheck // the other history is valid too
	}
	if isPlaceholder(path) || !files.Exists(path) {
		if err := owner.CopyFile(staged, path); err != nil {
			return err
		}
	}
	server := s.server.Current()
	if err := errors.Join(owner.WriteUnsynced(order, nil), files.Remove(s.spool.status(j.name+done))); err != nil {
		return err
	}
	if err := s.await(ctx, server, j.name); err != nil {
		defer s.wake(ctx)
		return errors.Join(err, s.spool.markDone(j.name))
	}
	return nil
}

// overtake lets the server try a queued file before the earlier ones, which it would retry for ever. Those have no mark
// meanwhile, so the server neither removes them nor takes them for archived. After a crash the keeper sends them.
func (s sender) overtake(ctx context.Context, name string) (err error) {
	server := s.server.Current()
	queue, err := s.spool.queue()
	earlier := slices.DeleteFunc(queue, func(other string) bool { return other >= name })
	if err != nil || len(earlier) > maxOvertaken {
		return cmp.Or(err, fmt.Errorf("archive_library fails before %s", name))
	}
	defer s.wake(ctx)
	for _, other := range earlier {
		if os.Remove(s.spool.status(other+ready)) == nil { // otherwise the server has just archived it
			defer func() { err = errors.Join(err, s.server.Account().WriteUnsynced(s.spool.status(other+ready), nil)) }()
		}
	}
	return s.await(ctx, server, name)
}

// await returns the result of a server's next attempt to archive a queued file.
func (s sender) await(ctx context.Context, server *process.Postmaster, name string) error {
	before := s.ask(ctx)
	s.wake(ctx)
	for role.Sleep(ctx, pace.Poll) == nil && s.server.Current() == server {
		now := s.ask(ctx)
		if !files.Exists(s.spool.status(name+ready)) && s.server.Current() == server {
			return nil
		} else if now.failures != before.failures && files.Exists(s.spool.status(now.failing+ready)) {
			break // at this file, or at one that blocks it
		}
	}
	return fmt.Errorf("archive_library fails for %s", name)
}

// archiver is the state of the server's archiver. It is zero if the server does not answer.
type archiver struct {
	failing  string // the file of its last attempt, if that has failed
	failures string
	pid      int
}

func (s sender) ask(ctx context.Context) archiver {
	rows, _ := s.chores.Query(ctx, pace.PatienceBrief, `SELECT CASE WHEN last_failed_time >
		greatest(last_archived_time, pg_postmaster_start_time()) THEN last_failed_wal END, failed_count,
		(SELECT pid FROM pg_stat_get_activity(NULL) WHERE backend_type = 'archiver') FROM pg_stat_archiver`)
	if len(rows) == 0 {
		return archiver{}
	}
	return archiver{failing: rows[0][0], failures: rows[0][1], pid: process.Number(rows[0][2])}
}

// wake makes the archiver look at its queue. After three failures it would wait for a minute.
func (s sender) wake(ctx context.Context) {
	if pid := s.ask(ctx).pid; pid > 0 {
		process.SignalAll([]int{pid}, syscall.SIGUSR1)
	}
}
