package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/postgres"
)

const (
	servers = 3
	// stopTimeout limits a clean shutdown.
	stopTimeout = 30 * time.Second
)

// cluster has a node beside each server.
type cluster struct{ *localcluster.Cluster }

func newCluster(binary, dir string, env []string) (cluster, error) {
	binary, err := filepath.Abs(binary)
	if err != nil {
		return cluster{}, err
	}
	c, err := localcluster.New(localcluster.Config{
		Nodes: servers, Binary: binary, Dir: dir, Env: env, Engine: engines.Postgres})
	return cluster{c}, err
}

func (c cluster) start(ctx context.Context) (socket string, port int, err error) {
	if err := c.StartAll(); err != nil {
		return "", 0, err
	}
	return c.primary(ctx)
}

func (c cluster) primary(ctx context.Context) (socket string, port int, err error) {
	primary, err := c.WaitWhole(ctx)
	if err != nil {
		return "", 0, err
	}
	n := c.Node(primary.NodeID)
	return n.PostgresDir(), n.PostgresPort(), nil
}

func (c cluster) stop() error {
	for _, n := range c.Nodes() {
		if _, err := c.Terminate(n.ID, stopTimeout); err != nil {
			return err
		}
	}
	return nil
}

func (c cluster) close() { c.Shutdown(false) }

// plain has the same servers and settings without nodes. The first server is the primary.
type plain struct {
	o      options
	ports  [servers]int
	owner  *syscall.Credential // nil: the user of this process
	copied bool
}

func newServers(o options) (*plain, error) {
	p := &plain{o: o}
	if os.Geteuid() == 0 { // PostgreSQL refuses to run as root
		account, err := user.Lookup(postgres.DefaultUser)
		if err != nil {
			return nil, err
		}
		uid, err := strconv.Atoi(account.Uid)
		if err != nil {
			return nil, err
		}
		gid, err := strconv.Atoi(account.Gid)
		if err != nil {
			return nil, err
		}
		p.owner = &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)} //nolint:gosec // IDs of the system
	}
	for i := range servers {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return nil, err
		}
		defer l.Close()
		p.ports[i] = l.Addr().(*net.TCPAddr).Port
	}
	home := p.dir("")
	if err := os.Mkdir(home, 0o711); err != nil { //nolint:gosec // G301: the user that runs PostgreSQL must enter
		return nil, err
	}
	if p.owner != nil {
		return p, os.Chown(home, int(p.owner.Uid), int(p.owner.Gid))
	}
	return p, nil
}

func (p *plain) dir(name string) string { return filepath.Join(p.o.dir, "plain", name) }

func (p *plain) run(ctx context.Context, program string, args ...string) error {
	cmd := exec.CommandContext(ctx, filepath.Join(p.o.bin, program), args...)
	cmd.Dir = p.dir("")
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: p.owner}
	log, err := os.OpenFile(p.dir("log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600) // a server keeps it open
	if err != nil {
		return err
	}
	defer log.Close()
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Run(); err != nil {
		said, _ := os.ReadFile(log.Name())
		return fmt.Errorf("%s: %w: %s", program, err, said[max(0, len(said)-1000):])
	}
	return nil
}

func (p *plain) name(i int) string { return "server" + strconv.Itoa(i+1) }

// start starts the servers with the settings that a node gives them, see docs/postgresql/overview.md.
func (p *plain) start(ctx context.Context) (socket string, port int, err error) {
	if !p.copied {
		if err := p.run(ctx, "initdb", "-D", p.dir(p.name(0)), "-U", postgres.AdminRole, "--encoding=UTF8", "--no-locale",
			"--data-checksums", "--wal-segsize=4", "--auth=trust", "--no-sync"); err != nil {
			return "", 0, err
		}
	}
	for i := range servers {
		if i > 0 && !p.copied {
			if err := p.run(ctx, "pg_basebackup", "-D", p.dir(p.name(i)), "-h", p.dir(""), "-p", strconv.Itoa(p.ports[0]),
				"-U", postgres.AdminRole, "-R", "-c", "fast", "--no-sync"); err != nil {
				return "", 0, err
			}
		}
		if err := p.startServer(ctx, i); err != nil {
			return "", 0, err
		}
	}
	p.copied = true
	return p.dir(""), p.ports[0], nil
}

func (p *plain) startServer(ctx context.Context, i int) error {
	settings := []string{
		"port=" + strconv.Itoa(p.ports[i]), "listen_addresses=127.0.0.1", "unix_socket_directories=" + p.dir(""),
		"wal_log_hints=on", "wal_keep_size=512MB", "wal_receiver_timeout=5s", "wal_sender_timeout=5s",
		"wal_retrieve_retry_interval=10ms", "restart_after_crash=off",
	}
	if i == 0 {
		settings = append(settings, fmt.Sprintf("synchronous_standby_names=\"ANY 1 (%s, %s)\"", p.name(1), p.name(2)))
	} else {
		settings = append(settings, fmt.Sprintf("primary_conninfo=\"host=127.0.0.1 port=%d user=%s application_name=%s\"",
			p.ports[0], postgres.AdminRole, p.name(i)))
	}
	return p.run(ctx, "pg_ctl", "-D", p.dir(p.name(i)), "-w", "-o", "-c "+strings.Join(settings, " -c "), "start")
}

func (p *plain) stop() error {
	ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	for i := range servers {
		if err := p.run(ctx, "pg_ctl", "-D", p.dir(p.name(i)), "-w", "stop"); err != nil {
			return err
		}
	}
	return nil
}

func (p *plain) close() {
	ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	for i := range servers {
		_ = p.run(ctx, "pg_ctl", "-D", p.dir(p.name(i)), "-m", "immediate", "stop") // it may have ended
	}
}
