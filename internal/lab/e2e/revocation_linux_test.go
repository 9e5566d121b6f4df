package e2e

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/lab/freeport"
	"github.com/aiondb/aiondb-ha/internal/transport"
	"github.com/aiondb/aiondb-ha/protocol"
)

// rotation is an operator who has set three nodes and a proxy up, and replaces their secret.
type rotation struct {
	*operator
	hosts     []string // also the names of the nodes' directories
	old, next []byte
	listen    string                  // of the proxy
	uses      map[string]func() error // of the old credentials
}

// Each use of an old credential works before the rotation and fails after it, while the proxy's client sees no error.
func TestRotationRevokesEverything(t *testing.T) {
	slow(t)
	if err := engines.Postgres.Installed(); err != nil {
		t.Skip(err)
	}
	r := newRotation(t, "--engine postgres", "")
	r.do(`psql -h %s/%s/data/postgres -p %d -U postgres -c "CREATE ROLE app LOGIN PASSWORD 'secret'" `+
		`-c "CREATE DATABASE app OWNER app"`, r.dir, r.primary(), r.database)
	direct := func() bool {
		streams := r.status(r.primary()).Streams
		return len(streams) == 2 && streams[0].Way == "direct" && streams[1].Way == "direct"
	}
	await(t, "direct streams", direct)
	for _, host := range r.hosts {
		for _, replication := range []string{"true", "false"} {
			login := fmt.Sprintf("user=aiondb_ha dbname=postgres replication=%s password=%s", replication,
				credentials.DerivePassword(r.old).Bytes())
			r.uses[host+": password, replication="+replication] = func() error { return r.tryLogin(host, login) }
			open, err := r.connect(host, login)
			r.must(err)
			r.uses[host+": open session, replication="+replication] = func() error {
				return open.Exec(t.Context(), "SHOW port").Close()
			}
		}
	}
	r.rotate("user=app dbname=app password=secret", r.hosts, func() { await(t, "direct streams again", direct) })
}

func TestRotationRevokesEverythingOfAionDB(t *testing.T) {
	bin := os.Getenv("AIONDB_BIN")
	if bin == "" {
		t.Skip("needs AionDB's server in AIONDB_BIN")
	}
	r := newRotation(t, "--engine aiondb --unencrypted-storage", "--aiondb-bin "+bin)
	login := "user=admin dbname=default password=" +
		regexp.MustCompile(`PASSWORD=(.*)`).FindStringSubmatch(r.do("cat %s/aiondb.env", r.host))[1]
	admin, err := r.connect(r.primary(), login)
	r.must(err)
	r.must(admin.Exec(t.Context(), "CREATE ROLE app SUPERUSER LOGIN PASSWORD 'Of-the-4pplication'").Close())
	roles := func() string {
		results, err := admin.Exec(t.Context(), fmt.Sprintf("SELECT rolname FROM pg_catalog.pg_roles "+
			"WHERE rolname LIKE 'aiondb_ha_%%' AND rolname <> '%d'", time.Now().UnixNano())).ReadAll()
		r.must(err)
		return fmt.Sprintf("%s", results[0].Rows)
	}
	first := strings.Trim(roles(), "[]")
	r.uses["the role of the nodes"] = func() error {
		if strings.Contains(roles(), first) {
			return nil
		}
		return errors.New("it is gone")
	}
	r.uses["the password in the invitation"] = func() error { return r.tryLogin(r.primary(), login) }
	r.rotate("user=app dbname=default password=Of-the-4pplication", []string{r.primary()}, func() {
		r.must(admin.Exec(t.Context(), "ALTER ROLE admin PASSWORD 'An0ther-password'").Close()) // as the manual says
	})
}

func newRotation(t *testing.T, engine, local string) *rotation {
	r := &rotation{operator: newOperator(t), next: newSecret()[:64], listen: freeport.Addr(t),
		uses: map[string]func() error{}}
	r.hosts = []string{r.host, r.host + "2", r.host + "3"}
	nodes := strings.Join(r.hosts, fmt.Sprintf(":%d,", r.ha)) + fmt.Sprint(":", r.ha)
	r.start(r.do("aiondb-ha setup init %s --address %s --dir %[2]s --profile calm %s %s", nodes, r.host, engine, local))
	r.old = []byte(strings.TrimSpace(r.do("cat %s/secret", r.host)))
	await(t, "the first node runs", func() bool { return r.status(r.host).NodeID != protocol.NoNode })
	for _, host := range r.hosts[1:] {
		r.start(r.do("aiondb-ha setup join node.invitation --address %s --dir %[1]s %s", host, local))
	}
	for _, host := range r.hosts {
		await(t, host+" is ready", func() bool { return r.get(r.trusting(r.old), host, "/ready", nil) == nil })
	}
	r.start(r.do("aiondb-ha setup proxy proxy.invitation --dir proxy --listen %s", r.listen))
	r.do("cp proxy.invitation old.invitation && cp proxy/aiondb-ha-ca.pem old.pem")
	return r
}

func (r *rotation) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// trusting returns a client of the API that trusts the authorities of some secrets.
func (r *rotation) trusting(secrets ...[]byte) *http.Client {
	pool := x509.NewCertPool()
	for _, secret := range secrets {
		authority, err := credentials.NewAuthority(secret)
		r.must(err)
		pool.AddCert(authority.Certificate())
	}
	jar, _ := cookiejar.New(nil)
	return &http.Client{Jar: jar,
		Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: pool}, DisableKeepAlives: true}}
}

func bearer(token protocol.Secret) http.Header {
	return http.Header{"Authorization": {"Bearer " + string(token.Bytes())}}
}

// open returns the body of a successful answer.
func (r *rotation) open(c *http.Client, method, host, path, body string, h http.Header) (io.ReadCloser, error) {
	request, err := http.NewRequestWithContext(r.t.Context(), method, fmt.Sprintf("https://%s:%d%s", host, r.ha+100, path),
		strings.NewReader(body))
	r.must(err)
	if h != nil {
		request.Header = h.Clone()
	}
	answer, err := c.Do(request)
	if err != nil {
		return nil, err
	} else if answer.StatusCode != http.StatusOK {
		return nil, errors.Join(errors.New(answer.Status), answer.Body.Close())
	}
	return answer.Body, nil
}

func (r *rotation) get(c *http.Client, host, path string, h http.Header) error {
	body, err := r.open(c, "GET", host, path, "", h)
	if err == nil {
		body.Close()
	}
	return err
}

// status returns that of a node, or the zero value.
func (r *rotation) status(host string) (s api.Status) {
	secret, _ := os.ReadFile(filepath.Join(r.dir, host, "secret"))
	token, _ := credentials.DeriveTokens([]byte(strings.TrimSpace(string(secret))))
	if body, err := r.open(r.trusting(r.old, r.next), "GET", host, "/v1/status", "", bearer(token)); err == nil {
		r.must(errors.Join(json.NewDecoder(body).Decode(&s), body.Close()))
	}
	return s
}

func (r *rotation) primary() string {
	at, c := -1, r.trusting(r.old, r.next)
	await(r.t, "a primary", func() bool {
		at = slices.IndexFunc(r.hosts, func(host string) bool { return r.get(c, host, "/primary", nil) == nil })
		return at >= 0
	})
	return r.hosts[at]
}

func (r *rotation) connect(host, login string) (*pgconn.PgConn, error) {
	conn, err := pgconn.Connect(r.t.Context(), fmt.Sprintf("host=%s port=%d sslmode=require %s", host, r.database, login))
	if err == nil {
		r.t.Cleanup(func() { conn.Conn().Close() })
	}
	return conn, err
}

func (r *rotation) tryLogin(host, login string) error {
	conn, err := r.connect(host, login)
	if err == nil {
		conn.Close(r.t.Context())
	}
	return err
}

// addUsesOfNode adds what the old secret opens on a node with any engine.
func (r *rotation) addUsesOfNode(host string) {
	c, browser := r.trusting(r.old, r.next), r.trusting(r.old, r.next)
	admin, read := credentials.DeriveTokens(r.old)
	r.uses[host+": admin token"] = func() error { return r.get(c, host, "/v1/status", bearer(admin)) }
	r.uses[host+": read token"] = func() error { return r.get(c, host, "/v1/status", bearer(read)) }
	r.uses[host+": authority of the API"] = func() error { return r.get(r.trusting(r.old), host, "/health", nil) }
	for _, path := range []string{"/v1/events", "/v1/watch", "/v1/primary/watch", "/v1/reads/watch"} {
		stream, err := r.open(c, "GET", host, path, "", bearer(read))
		r.must(err)
		open, end := context.WithCancel(r.t.Context())
		go func() { defer end(); io.Copy(io.Discard, stream) }()
		r.uses[host+": open stream "+path] = open.Err
	}
	var session api.Session
	body, err := r.open(browser, "POST", host, "/v1/session", fmt.Sprintf(`{"token": %q}`, admin.Bytes()), nil)
	r.must(err)
	r.must(errors.Join(json.NewDecoder(body).Decode(&session), body.Close()))
	r.uses[host+": dashboard"] = func() error {
		return r.get(browser, host, "/v1/status", http.Header{api.SessionHeader: {session.Page}})
	}
	id, err := transport.NewIdentity(r.old, r.next) // it would accept the node's answer
	r.must(err)
	port, err := transport.Listen("127.0.0.1:0", id, nil)
	r.must(err)
	r.t.Cleanup(func() { port.Close() })
	r.uses[host+": HA port"] = func() error {
		addr := fmt.Sprint(host, ":", r.ha)
		return transport.CheckPeers(within(r.t, patience), port, []string{addr}).Errors[addr]
	}
}

// rotate follows the manual under load, and tries all uses before and after. finish runs after the last step.
func (r *rotation) rotate(login string, servers []string, finish func()) {
	t, proxied := r.t, "host="+strings.Replace(r.listen, ":", " port=", 1)+" "+login
	r.commit("before", proxied)
	conn, err := pgconn.Connect(t.Context(), proxied)
	r.must(err)
	r.must(conn.Exec(t.Context(), "CREATE TABLE written (client text, n int)").Close())
	conn.Close(t.Context())
	for _, host := range r.hosts {
		r.addUsesOfNode(host)
	}
	for _, host := range servers {
		r.uses[host+": authority of the database"] = func() error {
			return r.tryLogin(host, login+" sslmode=verify-full sslrootcert="+r.dir+"/old.pem")
		}
	}
	r.uses["invitation of a proxy"] = func() error {
		return r.shell("rm -rf other; aiondb-ha setup proxy old.invitation --dir other --listen " + freeport.Addr(t)).Run()
	}
	for name, use := range r.uses {
		await(t, name+" works before the rotation", func() bool { return use() == nil })
	}
	r.uses["invitation of a node"] = func() error { // two nodes have used it
		out, err := r.shell("aiondb-ha setup join node.invitation --yes --dir other4 --address " + r.host + "4").
			CombinedOutput()
		if t.Logf("%s", out); !strings.Contains(string(out), "secret") {
			return nil
		}
		return err
	}

	w, before := startPgxWriter(t, "pgx", proxied), r.status(r.primary())
	for step := 1; step <= 3; step++ {
		last := r.status(r.host).Credentials.Secrets
		for _, host := range r.hosts {
			k := keyring{filepath.Join(r.dir, host)}
			k.put(t, "new", r.next)
			k.follow(t, step)
		}
		for _, host := range r.hosts {
			await(t, fmt.Sprint("step ", step), func() bool {
				now := r.status(host).Credentials.Secrets
				return now != nil && !slices.Equal(now, last)
			})
		}
		r.do("aiondb-ha setup invite proxy --dir %s && aiondb-ha setup proxy proxy.invitation --dir proxy", r.host)
		r.must(r.tryLogin("127.0.0.1", proxied+" sslmode=disable"))
	}
	finish()
	for name, use := range r.uses {
		await(t, name+" is revoked", func() bool { return use() != nil })
	}
	rows := w.progress()
	await(t, "more rows", func() bool { return w.progress() > rows+10 })
	w.stop()
	t.Logf("%d uses are revoked; %d rows, with a longest pause of %v", len(r.uses), w.progress(), w.takePause())
	if now := r.status(r.primary()); len(w.failures()) > 0 || now.Epoch != before.Epoch {
		t.Errorf("epoch %d has become %d, and the client has seen %q", before.Epoch, now.Epoch, w.failures())
	}
	// Only a proxy with the new token finds the next primary.
	await(t, "a switchover", func() bool {
		return r.shell("aiondb-ha switchover --config "+r.host+"/config.json").Run() == nil
	})
	r.commit("after", proxied)
}
