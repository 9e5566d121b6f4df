package ha

import (
	"context"
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/internal/hosts"
	"github.com/aiondb/aiondb-ha/internal/lab/freeport"
)

func TestLinkLocalAddressesAreRefused(t *testing.T) {
	for addr, refused := range map[string]bool{"[fe80::1%e0]:7600": true, "[fe80::1]:7600": true,
		"[fd00::1%e0]:7600": true, "[fd00::1]:7600": false, "169.254.0.1:7600": false} {
		err := Config{NodeID: 1, Nodes: []string{addr}}.checkReachable()
		if (err != nil) != refused || refused && !strings.Contains(err.Error(), "link-local") {
			t.Errorf("%s: %v", addr, err)
		}
	}
}

// Machines swap their addresses, so the stale name of another node can lead to this one, or into another cluster.
func TestStaleNamesOfOtherNodesAreWaitedOut(t *testing.T) {
	addrs := []string{freeport.Addr(t), freeport.Addr(t)}
	other := Config{NodeID: 2, Nodes: addrs, DataDir: t.TempDir(), Secret: repeatedSecret("x")}
	stranger, err := Prepare(t.Context(), other)
	if err != nil {
		t.Fatal(err)
	}
	defer stranger.Close()
	cfg := Config{NodeID: 1, Nodes: addrs[:1], DataDir: t.TempDir(), Secret: repeatedSecret("k")}
	p, err := Prepare(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	p.mux.Hosts.Close()
	p.mux.Hosts = hosts.NewBook(func(context.Context, string) ([]netip.Addr, error) {
		return []netip.Addr{netip.MustParseAddr("127.0.0.1")}, nil
	})
	named := func(addr string) string {
		_, port, _ := net.SplitHostPort(addr)
		return "pod:" + port
	}
	dirs := map[bool]string{true: p.config.DataDir, false: t.TempDir()}
	for _, tc := range []struct {
		peer               string
		ranBefore, mayPass bool
		want               string
	}{
		{named(addrs[0]), true, false, ""},
		{named(addrs[0]), false, true, "list it once"},
		{strings.Replace(named(addrs[0]), "pod", "localhost", 1), true, false, "list it once"},
		{named(addrs[1]), true, true, "cluster secret"},
		{named(addrs[1]), false, false, "cluster secret"},
		{addrs[1], true, false, "cluster secret"},
	} {
		p.config.Nodes, p.config.DataDir = []string{addrs[0], tc.peer}, dirs[tc.ranBefore]
		mayPass, err := p.checkSecret(t.Context())
		if mayPass != tc.mayPass || (err == nil) != (tc.want == "") || err != nil && !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%+v: %v, %v", tc, mayPass, err)
		}
	}
}
