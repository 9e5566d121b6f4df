package install

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/settings"
	"github.com/aiondb/aiondb-ha/internal/textinput"
)

const (
	// DefaultListen is where the proxy's unit listens.
	DefaultListen = "127.0.0.1:6432"

	apiVariable, flagsVariable = settings.EnvPrefix + "API_ADDR", "PROXY_FLAGS"
	// unitAuthority is where systemd shows the authority to the proxy, whose user cannot enter ConfigDir.
	unitAuthority = "/run/credentials/" + proxyUnit + ".service/ca.pem"
	// replaceable is the first line of a token or authority that a later invitation may replace.
	replaceable = "# `aiondb-ha setup proxy` has written this file, and may replace it.\n"
	// tlsRequest asks a server of PostgreSQL's protocol for TLS.
	tlsRequest = "\x00\x00\x00\x08\x04\xd2\x16\x2f"
)

var (
	apiLine    = regexp.MustCompile(`(?m)^[ \t]*` + apiVariable + `[ \t]*=.*\n?`)
	listenFlag = regexp.MustCompile(`.*--listen[ =]+(\S+)`) // the last one counts
)

// ProxyEnviron returns the variables by which a command reaches the cluster of the proxy whose settings are in dir.
func ProxyEnviron(dir string) ([]string, error) {
	raw, err := credentials.ReadFile(filepath.Join(dir, proxyFile))
	return []string{apiVariable + "=" + variablesIn(raw)[apiVariable],
		settings.EnvPrefix + "API_READ_TOKEN_FILE=" + filepath.Join(dir, tokenFile),
		settings.EnvPrefix + "API_CA=" + filepath.Join(dir, credentials.AuthorityFile)}, err
}

// Proxy starts the proxy on this machine. listen may be "". A later invitation to the same cluster replaces the
// addresses, the token and the authority.
func (m *Machine) Proxy(ctx context.Context, inv Invitation, listen string) (err error) {
	if inv.Kind != ForProxy {
		return fmt.Errorf("this invitation is for a node, and its cluster secret does not belong on an application's "+
			"machine: delete it here, and use %s. `sudo aiondb-ha setup invite proxy` on a node writes one", ForProxy.File())
	}
	var old []byte
	if exists(m.path(proxyFile)) {
		if old, err = credentials.ReadFile(m.path(proxyFile)); err != nil {
			return err
		}
	}
	if listen, err = m.chooseListen(ctx, old, listen); err != nil {
		return err
	}
	cluster, err := m.reach(ctx, inv)
	if err != nil {
		return err
	}
	apis := "https://" + strings.Join(inv.APIs, ",https://")
	files := map[string][]byte{tokenFile: []byte(replaceable + inv.ReadToken + "\n"),
		credentials.AuthorityFile: []byte(replaceable + inv.Authority)}
	if err := errors.Join(m.checkSameCluster(inv, old, cluster), m.checkOwnFiles(files)); err != nil {
		return err
	}
	if err := m.checkDatabase(ctx, inv, cluster); err != nil {
		return err
	}
	files[proxyFile] = m.proxyText(old, apis, listen)
	changed, err := m.writeProxy(files)
	if err != nil {
		return err
	}
	m.say("This machine has a proxy at %s. Its settings are in %s.", listen, m.path(proxyFile))
	return m.runProxy(ctx, inv, apis, listen, changed, !bytes.Equal(old, files[proxyFile]))
}

// chooseListen returns where the proxy listens. old is its file of variables, or nil.
func (m *Machine) chooseListen(ctx context.Context, old []byte, given string) (string, error) {
	if address, err := netip.ParseAddrPort(given); given != "" &&
		(err != nil || !address.Addr().IsLoopback() || address.Addr().Zone() != "" || address.Port() == 0) {
		return "", fmt.Errorf("--listen %q: want an address on loopback, such as %s. Others need a certificate: see "+
			"docs/connect/proxy.md", given, DefaultListen)
	}
	has := DefaultListen
	if found := listenFlag.FindStringSubmatch(variablesIn(old)[flagsVariable]); found != nil {
		has = found[1]
	}
	switch {
	case old == nil:
		given = cmp.Or(given, has)
		return given, checkFree(ctx, "of the proxy", given, "give another one with --listen", false)
	case given != "" && given != has:
		return "", fmt.Errorf("this machine has a proxy at %s already: nothing was changed. Edit %s, and restart it", has,
			m.path(proxyFile))
	}
	return has, nil
}

// checkSameCluster fails if the proxy of this machine leads to another cluster. A cluster that has replaced its secret
// is known by its addresses.
func (m *Machine) checkSameCluster(inv Invitation, old []byte, cluster survey) error {
	authority, _ := credentials.ReadFile(m.path(credentials.AuthorityFile)) // then it is not shared
	addresses := textinput.List(strings.ReplaceAll(variablesIn(old)[apiVariable], "https://", ""))
	if old == nil || inv.sharesAuthority(certificatesIn(authority)) ||
		slices.ContainsFunc(cluster, func(a answer) bool { return a.err == nil && slices.Contains(addresses, a.address) }) {
		return nil
	}
	return fmt.Errorf("the invitation is for another cluster than the proxy on this machine, which leads to %s: nothing "+
		"was changed. To change the cluster, stop the proxy and remove %s", strings.Join(addresses, ", "), m.path(proxyFile))
}

// checkOwnFiles fails if one of the files is an operator's. A node on this machine may read its tokens there.
func (m *Machine) checkOwnFiles(files map[string][]byte) (all error) {
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if has, _ := credentials.ReadFile(m.path(name)); exists(m.path(name)) && !bytes.HasPrefix(has, []byte(replaceable)) {
			all = errors.Join(all, fmt.Errorf("%s exists, and no set-up has written it: move it away if nothing else uses it",
				m.path(name)))
		}
	}
	return all
}

// checkDatabase fails if the proxy could not reach the primary, or could not verify it.
func (m *Machine) checkDatabase(ctx context.Context, inv Invitation, cluster survey) error {
	best := cluster.best()
	if best == nil || best.status.PrimaryAddress == "" {
		m.Warn("the cluster has no primary now, so the way to its database is not checked")
		return nil
	}
	address := best.status.PrimaryAddress
	conn, err := checkOpen(ctx, "database", address)
	if err != nil {
		return err
	}
	defer conn.Close()
	trust, offer := inv.trust(), make([]byte, 1)
	trust.ServerName = hostOf(address)
	_, err = io.WriteString(conn, tlsRequest)
	if err = errors.Join(err, conn.SetDeadline(time.Now().Add(pace.Far.Work()))); err == nil {
		_, err = io.ReadFull(conn, offer)
	}
	if err == nil && offer[0] != 'S' {
		err = errors.New("it offers no TLS")
	} else if err == nil {
		err = tls.Client(conn, trust).HandshakeContext(ctx)
	}
	if err == nil {
		return nil
	}
	text := fmt.Sprintf("the proxy cannot verify the database at %s: %v", address, err)
	if m.Offline {
		m.Warn(text)
		return nil
	}
	return fmt.Errorf("%s. Give the servers certificates of the cluster's authority (docs/operate/security.md), "+
		"or add --no-start and change --server in %s", text, m.path(proxyFile))
}

// proxyText returns the file of variables. It keeps all that an operator has added to the old one.
func (m *Machine) proxyText(old []byte, apis, listen string) []byte {
	if variablesIn(old)[apiVariable] == apis {
		return old
	}
	line := fmt.Appendf(nil, "%s=%s\n", apiVariable, apis)
	if old != nil {
		return append(line, apiLine.ReplaceAll(textinput.Decode(old), nil)...)
	}
	return fmt.Appendf(line, "%s=\"--listen %s --server sslmode=verify-full --server sslrootcert=%s\"\n", flagsVariable,
		listen, unitAuthority)
}

// writeProxy writes the files that differ, and reports whether there were any.
func (m *Machine) writeProxy(files map[string][]byte) (changed bool, err error) {
	if err := os.MkdirAll(m.ConfigDir, 0o700); err != nil {
		return false, err
	}
	for _, name := range []string{credentials.AuthorityFile, tokenFile, proxyFile} {
		if has, _ := credentials.ReadFile(m.path(name)); !bytes.Equal(has, files[name]) && err == nil {
			changed, err = true, place(m.path(name), files[name], 0o600, self, os.Rename)
		}
	}
	return changed, err
}

// runProxy starts the proxy, and says how to use it. It restarts none, because that ends the application's sessions.
func (m *Machine) runProxy(ctx context.Context, inv Invitation, apis, listen string, changed, moved bool) error {
	authority := m.path(credentials.AuthorityFile)
	switch {
	case m.Systemctl != nil:
		stale := changed && m.Systemctl(ctx, "is-active", "--quiet", proxyUnit) == nil
		if err := m.start(ctx, proxyUnit); err != nil {
			return err
		}
		if stale {
			m.reloadProxy(ctx, moved)
			return nil
		}
	case m.Service != nil && exists("/run/systemd/system"):
		m.next("start the proxy", m.command("systemctl", "enable", "--now", proxyUnit))
		return nil
	default:
		m.next("start the proxy", m.command("aiondb-ha", "proxy", "--listen", listen, "--api", apis, "--api-token-file",
			m.path(tokenFile), "--api-ca", authority, "--server", "sslmode=verify-full", "--server",
			"sslrootcert="+quoteForLibpq(authority)))
		return nil
	}
	login := "user=app dbname=app"
	if inv.Engine == settings.EngineAionDB {
		login = "user=admin dbname=default"
	}
	m.next("connect with the application's role and database", "psql "+quote("host="+hostOf(listen)+" port="+
		strconv.Itoa(portOf(listen))+" "+login))
	return nil
}

// reloadProxy gives a running proxy the new token and authority. moved says that the nodes' addresses have changed too.
func (m *Machine) reloadProxy(ctx context.Context, moved bool) {
	restart := m.command("systemctl", "restart", proxyUnit)
	if err := m.Systemctl(ctx, "reload", proxyUnit); err != nil {
		m.Warn("the proxy cannot be reloaded: " + err.Error())
		m.next("let the proxy read the new settings, which ends its sessions", restart)
		return
	}
	m.say("The running proxy takes the token and the authority within a second, and its sessions go on.")
	if moved {
		m.next("only if it reaches no node now, give it the new addresses, which ends its sessions", restart)
	}
}

func quoteForLibpq(value string) string {
	if plainWord.MatchString(value) {
		return value
	}
	return "'" + strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(value) + "'"
}
