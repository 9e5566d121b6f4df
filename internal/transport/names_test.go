package transport

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"testing"

	"github.com/aiondb/aiondb-ha/internal/hosts"
)

func TestDialWithoutTheNameServer(t *testing.T) {
	id := identity(t, "a")
	from, to := open(t, id, nil), open(t, id, nil)
	addr := fmt.Sprintf("db.test:%d", to.Port())
	for name, lookup := range map[string]hosts.Lookup{
		"down": func(context.Context, string) ([]netip.Addr, error) { return nil, errors.New("no such host") },
		"stale": func(context.Context, string) ([]netip.Addr, error) {
			return []netip.Addr{netip.MustParseAddr("127.0.0.2")}, nil
		},
	} {
		from.Hosts.Close()
		from.Hosts = hosts.NewBook(lookup)
		if _, err := from.probe(t.Context(), addr); err == nil { // the mutant: nothing is remembered
			t.Errorf("%s: connected without an address", name)
		}
		from.Hosts.Learn(addr, to.Addr().String())
		if _, err := from.probe(t.Context(), addr); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}
