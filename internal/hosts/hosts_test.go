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
		var ips []netip.Addr
		for ip := range strings.FieldsSeq(answer) {
			ips = append(ips, netip.MustParseAddr(ip))
		}
		return ips, nil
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
			{scripted("fails", elsewhere, "127.0.0.1", elsewhere), "db:1", "db:1", "", 2 * pace.PatienceBrief},
			{scripted(elsewhere + " 127.0.0.1"), "db:1", "db:1", "", 0},
			{scripted("fe80::1%e0"), "0.0.0.0:1", "db:1", "link-local", startPatience},
			{scripted("fails", elsewhere), "0.0.0.0:1", "db:1", "", pace.PatienceBrief},
			{scripted("fails"), "127.0.0.1:1", "", "", 0},
			{scripted("fails"), "db:1", "", "no such host", startPatience},
			{scripted(elsewhere), "db:1", "", "not an address of this machine", startPatience},
		} {
			start := time.Now()
			bind, err := c.lookup.Await(t.Context(), Own{Bind: c.bind, Advertise: c.advertise}, hclog.NewNullLogger())
			if err == nil && bind != strings.Replace(c.bind, "db", "127.0.0.1", 1) {
				t.Errorf("%s is to be bound at %s", c.bind, bind)
			}
			if (err == nil) != (c.fault == "") || err != nil && !strings.Contains(err.Error(), c.fault) ||
				time.Since(start) != c.took {
				t.Errorf("%v after %v, want %q after %v", err, time.Since(start), c.fault, c.took)
			}
		}
	})
}

func TestOwnNameOnLoopback(t *testing.T) {
	const elsewhere = "192.0.2.1" // never contacted
	for _, c := range []struct {
		lookup  Lookup
		own     Own
		refused bool
	}{
		{scripted("127.0.0.1", "127.0.0.1", "fails", elsewhere), Own{"a:1", "a:1", []string{"a:1", "b:1", "c:1"}}, true},
		{scripted("127.0.0.1"), Own{"a:1", "a:1", []string{elsewhere + ":1"}}, true},
		{scripted("127.0.0.1"), Own{"a:1", "a:1", []string{"a:2", "127.0.0.1:3"}}, false},
		{scripted("127.0.0.1"), Own{"0.0.0.0:1", "a:1", []string{elsewhere + ":1"}}, false},
		{scripted("127.0.0.1"), Own{"tunnel:1", "192.0.2.2:1", []string{elsewhere + ":1"}}, false},
	} {
		_, err := c.lookup.Check(t.Context(), c.own)
		if errors.Is(err, ErrUnreachable) != c.refused || !c.refused && err != nil {
			t.Errorf("%+v: %v", c.own, err)
		}
	}
}
