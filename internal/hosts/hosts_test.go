package hosts

import (
	"context"
	"errors"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/internal/pace"
)

// scripted returns a name server that gives these answers in turn, and repeats the last.
func scripted(answers ...string) Lookup {
	return func(ctx context.Context, _ string) ([]netip.Addr, error) {
		answer := answers[0]
		if len(answers) > 1 {
			answers = answers[1:]
		}
		switch answer {
		case "hangs":
			<-ctx.Done()
			return nil, ctx.Err()
		case "fails":
			return nil, errors.New("no such host")
		}
		return []netip.Addr{netip.MustParseAddr(answer)}, nil
	}
}

func TestBookFallsBackOnKnownAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := NewBook(scripted("fails", "127.0.0.1", "fails", "127.0.0.2", "127.0.0.2", "hangs"))
		defer b.Close()
		expect := func(want string) {
			t.Helper()
			start := time.Now()
			got, err := b.Endpoints(t.Context(), "db:7")
			if strings.Join(got, " ") != want || (err != nil) != (want == "") || time.Since(start) > lookupPatience {
				t.Errorf("%q, %v after %v, want %q", got, err, time.Since(start), want)
			}
		}
		expect("")
		expect("127.0.0.1:7")
		expect("127.0.0.1:7")
		expect("127.0.0.2:7")
		b.Learn("db:1", "[::1]:1")
		expect("127.0.0.2:7 [::1]:7")
		expect("127.0.0.2:7 [::1]:7")
	})
}

func TestAwaitOutlastsLateAndStaleNames(t *testing.T) {
	const elsewhere = "192.0.2.1" // only bound, never contacted
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct {
			lookup                 Lookup
			bind, advertise, fault string
			took                   time.Duration
		}{
			{scripted("fails", elsewhere, "127.0.0.1"), "db:1", "db:1", "", 2 * pace.PatienceBrief},
			{scripted("fails", elsewhere), "0.0.0.0:1", "db:1", "", pace.PatienceBrief},
			{scripted("fails"), "127.0.0.1:1", "", "", 0},
			{scripted("fails"), "db:1", "", "no such host", startPatience},
			{scripted(elsewhere), "db:1", "", "not an address of this machine", startPatience},
		} {
			start := time.Now()
			err := c.lookup.Await(t.Context(), c.bind, c.advertise, hclog.NewNullLogger())
			if (err == nil) != (c.fault == "") || err != nil && !strings.Contains(err.Error(), c.fault) ||
				time.Since(start) != c.took {
				t.Errorf("%v after %v, want %q after %v", err, time.Since(start), c.fault, c.took)
			}
		}
	})
}
