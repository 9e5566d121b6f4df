package proxy

import (
	"cmp"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/aiondb/aiondb-ha/fencing/leasefile"
	"github.com/aiondb/aiondb-ha/internal/clock"
	"github.com/aiondb/aiondb-ha/internal/lab/freeport"
	"github.com/aiondb/aiondb-ha/postgres"
	"github.com/aiondb/aiondb-ha/postgres/guard"
)

// The tests share two real PostgreSQL servers, one with the guard and one without. A change of the primary is a new
// connection to the same server, so no replication is needed. The end-to-end tests have real clusters.
var (
	home     string // of the servers, with server.crt and server.key for 127.0.0.1
	cleanups []func()
	servers  = sync.OnceValues(startServers)
)

type serverPair struct{ guarded, plain string }

// password is that of the roles app and admin. The role trusted and its members need none.
const password = `it's a p\ss wörd`

const setupSQL = `create role app login password $$` + password + `$$; create role admin superuser login password $$` +
	password + `$$; create role trusted login; create role reader; grant reader to app;
grant create on schema public to app, trusted; create schema other; grant usage on schema other to public`

func TestMain(m *testing.M) {
	defer func() {
		for i := range cleanups {
			cleanups[len(cleanups)-1-i]()
		}
	}()
	m.Run()
}

var errNoPostgres = errors.New("PostgreSQL with its headers is not installed")

func startServers() (pair serverPair, err error) {
	bin := os.Getenv("AIONDB_TEST_PG_BIN")
	if bin == "" {
		if bin, err = postgres.FindBin(); err != nil {
			return pair, fmt.Errorf("%w: %w", errNoPostgres, err)
		}
	}
	if home, err = os.MkdirTemp("", "aiondb-ha-proxy-"); err != nil {
		return pair, err
	}
	cleanups = append(cleanups, func() { os.RemoveAll(home) })
	if mutant := os.Getenv("MUTANT_OF_session.h"); mutant != "" { // the compiler's last argument is beside that file
		script := "for last; do :; done; cp '" + mutant + `' "${last%/*}/session.h" && exec cc "$@"`
		err := errors.Join(os.WriteFile(home+"/cc", []byte(script), 0o600), os.Setenv("CC", "sh "+home+"/cc"))
		if err != nil {
			return pair, err
		}
	}
	module, err := guard.Install(context.Background(), cmp.Or(os.Getenv("AIONDB_TEST_GUARD_BIN"), bin), home)
	if err != nil && strings.Contains(err.Error(), "missing: install") {
		return pair, fmt.Errorf("%w: %w", errNoPostgres, err)
	} else if err != nil {
		return pair, err
	}
	lease, _, err := leasefile.Create(home+"/lease", time.Hour)
	if err != nil {
		return pair, err
	}
	cleanups = append(cleanups, func() { lease.Close() })
	lease.Publish(1, clock.Boot()+24*time.Hour)
	hba := "host all postgres,+trusted 127.0.0.1/32 trust\nhost all old 127.0.0.1/32 md5\n" +
		"host all,replication all 127.0.0.1/32 scram-sha-256\n"
	if err := errors.Join(os.WriteFile(home+"/hba", []byte(hba), 0o644), writeCertificate(home+"/server")); err != nil {
		return pair, err
	}
	owner, err := giveToPostgres(home, home+"/server.key", home+"/lease")
	if err != nil {
		return pair, err
	}
	command := func(program string, args ...string) *exec.Cmd {
		cmd := exec.Command(program, args...)
		cmd.Dir, cmd.SysProcAttr = home, &syscall.SysProcAttr{Credential: owner}
		return cmd
	}
	for _, cmd := range []*exec.Cmd{
		command(bin+"/initdb", "--no-sync", "-U", "postgres", "-E", "UTF8", "--locale=C", "guarded"),
		command("cp", "-a", "guarded", "plain")} {
		if out, err := cmd.CombinedOutput(); err != nil {
			return pair, fmt.Errorf("%w: %s", err, out)
		}
	}
	ports, err := freeport.Choose(2)
	if err != nil {
		return pair, err
	}
	cleanups = append(cleanups, func() { ports.Close() })
	start := func(dir string, port int, settings ...string) (string, error) {
		cmd := command(bin+"/postgres", append(settings, "-D", dir, "-F", "-p", strconv.Itoa(port), "-h", "127.0.0.1",
			"-k", "", "--hba_file="+home+"/hba", "--ssl=on", "--ssl_cert_file="+home+"/server.crt",
			"--ssl_key_file="+home+"/server.key", "--shared_buffers=16MB", "--autovacuum=off", "--jit=off")...)
		if err := cmd.Start(); err != nil {
			return "", err
		}
		cleanups = append(cleanups, func() { cmd.Process.Signal(syscall.SIGQUIT); cmd.Wait() })
		address := fmt.Sprint("127.0.0.1:", port)
		return address, setUp(address)
	}
	if pair.plain, err = start("plain", ports.Ports[0]); err != nil {
		return pair, err
	}
	pair.guarded, err = start("guarded", ports.Ports[1], "--shared_preload_libraries="+module,
		"--aiondb_guard.lease_file="+home+"/lease")
	return pair, err
}

// giveToPostgres returns the user that runs the servers if that cannot be this one, and gives it files.
func giveToPostgres(paths ...string) (*syscall.Credential, error) {
	if os.Geteuid() != 0 {
		return nil, nil
	}
	account, err := user.Lookup(postgres.DefaultUser)
	if err != nil {
		return nil, err
	}
	uid, _ := strconv.Atoi(account.Uid)
	gid, _ := strconv.Atoi(account.Gid)
	for _, path := range paths {
		err = cmp.Or(err, os.Chown(path, uid, gid))
	}
	return &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}, err
}

// setUp waits for a server, and creates the roles.
func setUp(address string) error {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	for {
		conn, err := pgconn.Connect(ctx, "postgres://postgres@"+address+"/postgres?sslmode=disable")
		if err == nil {
			defer conn.Close(ctx)
			return conn.Exec(ctx, setupSQL).Close()
		}
		if !sleep(ctx, 10*time.Millisecond) {
			return err
		}
	}
}

// writeCertificate writes a self-signed certificate for 127.0.0.1 to base.crt, and its key to base.key.
func writeCertificate(base string) error {
	key, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour), IsCA: true,
		BasicConstraintsValid: true, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}}
	template.Subject.CommonName = filepath.Base(base)
	cert, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	secret, _ := x509.MarshalPKCS8PrivateKey(key)
	return errors.Join(err,
		os.WriteFile(base+".crt", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), 0o644),
		os.WriteFile(base+".key", pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret}), 0o600))
}

// realServers returns the addresses of the servers.
func realServers(t *testing.T) serverPair {
	t.Helper()
	if runtime.GOOS != "linux" {
		t.Skip("aiondb_guard works only on Linux")
	}
	pair, err := servers()
	if errors.Is(err, errNoPostgres) {
		t.Skip(err)
	}
	check(t, err)
	return pair
}
