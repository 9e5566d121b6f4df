package install

import (
	"context"
	"io"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/lab/freeport"
	"github.com/aiondb/aiondb-ha/protocol"
)

func newMachine(t *testing.T) *Machine {
	m, err := In(t.TempDir(), func(string) string { return "" })
	must(t, err)
	m.Here, m.Out, m.Warn, m.Offline = t.TempDir(), io.Discard, func(string) {}, true
	return m
}

func TestAddresses(t *testing.T) {
	for given, want := range map[string]string{"db1": "db1:7600", "10.0.0.1:07601": "10.0.0.1:7601",
		"fd00::1": "[fd00::1]:7600", "[fd00::1]": "[fd00::1]:7600", "[fd00::1]:1": "[fd00::1]:1",
		"10.0.0": "", "10.0.0.256": "", "db1:0": "", "db1:65536": "", "db1:": "", ":7600": "", "$(id)": "", "0.0.0.0": "",
		"fe80::1": "", "[fe80::1%eth0]:7600": "", "https://db1": ""} {
		if got, err := withPort(given); got != want || (err == nil) != (want != "") {
			t.Errorf("%q: got %q, %v, want %q", given, got, err, want)
		}
	}
	at := func(address, ip string) endpoint { return endpoint{address, []netip.Addr{netip.MustParseAddr(ip)}} }
	own := at("db1:7600", "127.0.1.1")
	wantError(t, checkLoopback(own, []endpoint{own, at("db2:7600", "192.0.2.2")}), "db1 is 127.0.1.1 on this machine")
	must(t, checkLoopback(own, []endpoint{own, at("db2:7600", "127.0.0.2")}))
}

func TestShellReadsWhatIsWritten(t *testing.T) {
	m := newMachine(t)
	m.ConfigDir = filepath.Join(m.ConfigDir, `it's $HOME "x"`)
	must(t, os.Mkdir(m.ConfigDir, 0o700))
	text, err := m.planAionDB(sample())
	must(t, err)
	must(t, m.create(aiondbFile, text))
	out, err := exec.Command("sh", "-c", m.command(".", m.path(aiondbFile))+`; printf %s "$`+aiondbPassword+`"`).Output()
	read, readErr := m.sharedAionDB()
	if want := sample().AionDB[aiondbPassword]; string(out) != want || read[aiondbPassword] != want {
		t.Errorf("the shell reads %q (%v), the set-up %q (%v)", out, err, read, readErr)
	}
	wantError(t, m.create(aiondbFile, nil), "exists")
}

func TestOperatorsVariablesStay(t *testing.T) {
	m := newMachine(t)
	must(t, m.create(aiondbFile, []byte("RUST_LOG=debug")))
	text, err := m.planAionDB(sample())
	if v := variablesIn(text); err != nil || v["RUST_LOG"] != "debug" || v[aiondbPassword] == "" {
		t.Errorf("got %q, %v", text, err)
	}
	must(t, os.WriteFile(m.path(aiondbFile), []byte(aiondbPassword+"=another"), 0o600))
	_, err = m.planAionDB(sample())
	wantError(t, err, "is not that of the cluster")
}

func TestEditedVariablesHaveOneMeaning(t *testing.T) {
	const want = "# mine\nA=b\n" + aiondbUser + "='$me #1'\n"
	m := newMachine(t)
	plan := func(typed string) ([]byte, error) {
		must(t, os.WriteFile(m.path(aiondbFile), []byte(typed), 0o600))
		return m.planAionDB(Invitation{AionDB: map[string]string{aiondbUser: "$me #1"}})
	}
	for _, typed := range []string{want, "\ufeff" + want, strings.ReplaceAll(want, "\n", "\r\n"),
		strings.ReplaceAll(want, "", "\x00")[1:], "# mine\rA=b\r " + aiondbUser + " = “$me #1”"} {
		if text, err := plan(typed); string(text) != want {
			t.Errorf("%q: got %q, %v", typed, text, err)
		}
	}
	for _, line := range []string{"export C=d", "C=d # checked", "C='d' # checked"} {
		_, err := plan(want + line)
		wantError(t, err, "line 4")
	}
}

func TestOtherMajorVersionIsRefused(t *testing.T) {
	m, inv := newMachine(t), Invitation{}
	bin, err := m.choosePostgres(t.Context(), &inv, "")
	if err != nil {
		t.Skip(err)
	}
	if inv.Major < 15 {
		t.Fatalf("%s has version %d", bin, inv.Major)
	}
	inv.Major++
	_, err = m.choosePostgres(t.Context(), &inv, bin)
	wantError(t, err, "the cluster runs PostgreSQL")
}

// A later invitation renews the proxy's files, keeps the operator's lines, and leaves the restart to the operator.
func TestProxyTakesOnlyItsCluster(t *testing.T) {
	m, node, listen := newMachine(t), sample(), freeport.Addr(t)
	var calls []string
	var out strings.Builder
	m.Out, m.Systemctl = &out, func(_ context.Context, args ...string) error { calls = append(calls, args[0]); return nil }
	node.APIs = []string{freeport.Addr(t)}
	first, err := node.forProxy()
	must(t, err)
	wantError(t, m.Proxy(t.Context(), node, listen), "for a node")
	wantError(t, m.Proxy(t.Context(), first, "192.0.2.1:6432"), "loopback")
	must(t, os.WriteFile(m.path(tokenFile), []byte("of a node"), 0o600))
	wantError(t, m.Proxy(t.Context(), first, listen), "no set-up has written it")
	must(t, os.Remove(m.path(tokenFile)))
	must(t, m.Proxy(t.Context(), first, listen))
	text, err := os.ReadFile(m.path(proxyFile))
	must(t, err)
	must(t, os.WriteFile(m.path(proxyFile), append(text, "GOMAXPROCS=2\n"...), 0o600))

	node.Secret, node.APIs = []byte(testSecret+"-next"), []string{freeport.Addr(t)}
	foreign, err := node.forProxy()
	must(t, err)
	wantError(t, m.Proxy(t.Context(), foreign, ""), "for another cluster")
	rotated, err := node.forProxy(protocol.NewSecret(testSecret))
	must(t, err)
	wantError(t, m.Proxy(t.Context(), rotated, "127.0.0.1:1"), "has a proxy at "+listen)
	out.Reset()
	must(t, m.Proxy(t.Context(), rotated, ""))
	text, err = os.ReadFile(m.path(proxyFile))
	must(t, err)
	token, err := credentials.ReadToken(m.path(tokenFile))
	must(t, err)
	if v := variablesIn(text); v["GOMAXPROCS"] != "2" || v[apiVariable] != "https://"+node.APIs[0] ||
		!strings.Contains(v[flagsVariable], "verify-full") || string(token.Bytes()) != rotated.ReadToken {
		t.Errorf("the proxy has %v, and perhaps the old token", v)
	}
	if slices.Contains(calls, "restart") || !slices.Contains(calls, "reload") ||
		!strings.Contains(out.String(), "systemctl restart") {
		t.Errorf("systemctl got %q, and the operator: %s", calls, &out)
	}
}

// The units read the files that a set-up writes.
func TestUnitsHaveThePlaces(t *testing.T) {
	for unit, lines := range map[string][]string{
		nodeUnit: {"User=" + serviceUser, "--config " + ConfigDir + "/" + ConfigFile,
			"EnvironmentFile=-" + ConfigDir + "/" + aiondbFile, "StateDirectory=" + filepath.Base(dataDir)},
		proxyUnit: {"EnvironmentFile=" + ConfigDir + "/" + proxyFile, ":" + ConfigDir + "/" + tokenFile, DefaultListen,
			"LoadCredential=" + filepath.Base(unitAuthority) + ":" + ConfigDir + "/" + credentials.AuthorityFile,
			" $" + flagsVariable + "\n"},
	} {
		text, err := os.ReadFile("../../deploy/systemd/" + unit + ".service")
		must(t, err)
		for _, line := range lines {
			if !strings.Contains(string(text), line) {
				t.Errorf("the unit %s lacks %q", unit, line)
			}
		}
	}
}
