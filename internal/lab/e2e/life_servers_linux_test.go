package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"syscall"

	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres"
)

// sharedDir returns a directory in which the servers' user may write.
func (l *living) sharedDir(name string) string {
	dir := filepath.Join(l.home, name)
	l.must(errors.Join(os.MkdirAll(dir, 0o700), os.Chmod(dir, 0o777)))
	return dir
}

// asPostgres returns a command that runs as the servers' user.
func (l *living) asPostgres(program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(within(l.t, runTimeout), program, args...)
	cmd.Dir, cmd.SysProcAttr = l.home, l.asServerUser()
	return cmd
}

// loneServer is a PostgreSQL server without a node. It listens only in its data directory.
type loneServer struct {
	ctx  context.Context
	dir  string
	stop func()
}

var serverFailure = regexp.MustCompile(`(FATAL|PANIC): .*(\n.*DETAIL: .*)?`)

// startLone starts such a server, and waits until it has ended its recovery.
func (l *living) startLone(major int, dir string, settings ...string) (*loneServer, error) {
	cmd := exec.Command(l.bins[major]+"/postgres", "-D", dir, "-h", "", "-k", dir, "-p", "1")
	for _, setting := range append(settings, "archive_mode=off", "hot_standby=off", "fsync=off", "shared_buffers=8MB") {
		cmd.Args = append(cmd.Args, "-c", setting)
	}
	log, err := os.Create(dir + ".log")
	if err != nil {
		return nil, err
	}
	defer log.Close()
	cmd.Dir, cmd.SysProcAttr, cmd.Stderr = l.home, l.asServerUser(), log
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	runs, ended := context.WithCancel(context.Background())
	go func() { _ = cmd.Wait(); ended() }()
	s := &loneServer{ctx: l.t.Context(), dir: dir}
	s.stop = func() { _ = cmd.Process.Signal(syscall.SIGQUIT); <-runs.Done() }
	l.t.Cleanup(s.stop)
	ready := regexp.MustCompile("ready to accept connections")
	if !holdsWithin(l.t, postgresPatience, func() bool { return runs.Err() != nil || ready.MatchString(s.logged()) }) ||
		runs.Err() != nil {
		s.stop()
		return nil, fmt.Errorf("the server does not start: %q", serverFailure.FindString(s.logged()))
	}
	return s, nil
}

func (s *loneServer) logged() string {
	text, _ := os.ReadFile(s.dir + ".log")
	return string(text)
}

// ask returns the values of a query with one column.
func (s *loneServer) ask(query string) ([]string, error) {
	ctx, cancel := context.WithTimeout(s.ctx, postgresPatience)
	defer cancel()
	conn, err := pgwire.Connect(ctx, s.dir, 1, postgres.AdminRole, "postgres")
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	rows, err := conn.Query(ctx, query)
	return slices.Concat(rows...), err
}
