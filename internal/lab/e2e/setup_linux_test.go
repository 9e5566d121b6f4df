package e2e

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/lab/freeport"
)

// operator runs commands in a directory, and follows the steps that they print.
type operator struct {
	t   *testing.T
	dir string
	// host and the ports of the only node
	host         string
	ha, database int
}

func newOperator(t *testing.T) *operator {
	_, text, _ := net.SplitHostPort(freeport.Addr(t))
	port, _ := strconv.Atoi(text)
	return &operator{t, postgresHome(t), fmt.Sprintf("127.56.%d.1", os.Getpid()%250), port, port + 200}
}

func (o *operator) shell(line string) *exec.Cmd {
	cmd := exec.Command("sh", "-c", line)
	cmd.Dir, cmd.Env = o.dir, append(os.Environ(), "PATH="+filepath.Dir(binary)+":"+os.Getenv("PATH"))
	return cmd
}

func (o *operator) do(format string, args ...any) string {
	o.t.Helper()
	line := fmt.Sprintf(format, args...)
	out, err := o.shell(line).CombinedOutput()
	if err != nil {
		o.t.Fatalf("%s: %v\n%s", line, err, out)
	}
	return string(out)
}

// nextStep returns the first command that a set-up has printed.
func nextStep(output string) string {
	return strings.TrimSpace(regexp.MustCompile(`(?m)^    .*`).FindString(output))
}

// start runs the next step until the test ends.
func (o *operator) start(output string) {
	var log bytes.Buffer
	cmd := o.shell("exec " + nextStep(output))
	cmd.Stdout, cmd.Stderr = &log, &log
	if err := cmd.Start(); err != nil {
		o.t.Fatal(err)
	}
	o.t.Cleanup(func() {
		_ = cmd.Process.Signal(syscall.SIGTERM)
		if err := cmd.Wait(); err != nil || o.t.Failed() {
			o.t.Errorf("%s: %v\n%s", nextStep(output), err, &log)
		}
	})
}

// found sets a cluster of one node up, and returns the last output.
func (o *operator) found(flags string) string {
	const line = "aiondb-ha setup init %s:%d --dir node %s"
	o.start(o.do(line, o.host, o.ha, flags))
	await(o.t, "the node runs", func() bool { return o.shell("aiondb-ha status --config node/config.json").Run() == nil })
	return o.do(line, o.host, o.ha, flags)
}

// commit waits until a client with these settings has created a table.
func (o *operator) commit(table, settings string) {
	o.t.Helper()
	var err error
	if !holdsWithin(o.t, patience, func() bool {
		var conn *pgconn.PgConn
		if conn, err = pgconn.Connect(o.t.Context(), settings); err == nil {
			defer conn.Close(o.t.Context())
			err = conn.Exec(o.t.Context(), "CREATE TABLE IF NOT EXISTS "+table+" (n int)").Close()
		}
		return err == nil
	}) {
		o.t.Fatalf("%s: %v", settings, err)
	}
}

// useDatabase commits directly with verify-full, and through a proxy from its invitation.
func (o *operator) useDatabase(login string) (direct string) {
	listen := freeport.Addr(o.t)
	o.start(o.do("aiondb-ha setup proxy proxy.invitation --dir 'the proxy' --listen %s", listen))
	o.commit("proxied", "host="+strings.Replace(listen, ":", " port=", 1)+" "+login)
	direct = fmt.Sprintf("host=%s port=%d sslmode=verify-full sslrootcert='%s/the proxy/aiondb-ha-ca.pem' %s", o.host,
		o.database, o.dir, login)
	o.commit("direct", direct)
	return direct
}

func TestSetupOfPostgres(t *testing.T) {
	if err := engines.Postgres.Installed(); err != nil {
		t.Skip(err)
	}
	o := newOperator(t)
	o.do(`%s -c "CREATE ROLE app LOGIN PASSWORD 'secret'" -c "CREATE DATABASE app OWNER app"`,
		nextStep(o.found("--engine postgres")))
	direct := o.useDatabase("user=app dbname=app password=secret")
	o.do(`psql "%s" -c "INSERT INTO direct VALUES (1)"`, direct) // libpq has its own checks

	// With a new secret, the running server gets a certificate of the new authority.
	o.do("cp node/secret node/secret.previous && aiondb-ha token -o new && mv new node/secret")
	o.do("AIONDB_HA_AUTH_TOKEN_FILE=node/secret AIONDB_HA_AUTH_TOKEN_PREVIOUS_FILE=none " +
		"aiondb-ha token --api-ca -o new.pem")
	o.commit("rotated", direct+" sslrootcert="+o.dir+"/new.pem")
}

// The first invitation had a mistyped address.
func TestSetupNoticesACorrectedInvitation(t *testing.T) {
	o := newOperator(t)
	initialize := func(other string) string {
		return o.do("aiondb-ha setup init %[1]s:%[2]d,%[3]s:%[2]d --address %[1]s --dir node --engine demo", o.host, o.ha,
			other)
	}
	typo, right := o.host+"1", o.host+"2"
	next := initialize(typo)
	o.do("mv node.invitation other.invitation && sed -i s/%s:/%s:/ node/config.json", typo, right)
	o.start(next)
	await(t, "the node runs", func() bool { return strings.Contains(initialize(right), "The node runs") })
	out, err := o.shell("aiondb-ha setup join other.invitation --dir node").CombinedOutput()
	if err == nil || !strings.Contains(string(out), "correct cluster_nodes") {
		t.Errorf("%v: %s", err, out)
	}
}

func TestSetupOfAionDB(t *testing.T) {
	bin := os.Getenv("AIONDB_BIN")
	if bin == "" {
		t.Skip("needs AionDB's server in AIONDB_BIN")
	}
	o := newOperator(t)
	variables := o.do("%s", nextStep(o.found("--engine aiondb --unencrypted-storage --aiondb-bin "+bin)))
	password := regexp.MustCompile(`PASSWORD=(.*)`).FindStringSubmatch(variables)[1]
	o.useDatabase("user=admin dbname=default password=" + password)
}
