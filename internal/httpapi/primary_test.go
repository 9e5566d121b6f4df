package httpapi

import (
	"errors"
	"iter"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/protocol"
)

func TestWatchPrimary(t *testing.T) {
	f := newFake()
	server := httptest.NewServer(open(f))
	defer server.Close()
	client, err := api.NewClient(api.Config{Addresses: []string{server.URL}})
	if err != nil {
		t.Fatal(err)
	}
	next, park := iter.Pull2(client.WatchPrimary(t.Context(), true))
	defer park()
	want := api.PrimaryState{Node: 1, Epoch: 7, Primary: 1, Address: "127.0.0.1:7800", Phase: api.PhaseServing}
	if got, err, _ := next(); got != want || f.Proxies.Load() != 1 {
		t.Fatalf("at first %+v, %v, with %d proxies", got, err, f.Proxies.Load())
	}
	want.Phase, want.LeftMS, want.Awaited = api.PhaseDraining, 3000, true
	f.Primaries <- want
	if got, err, _ := next(); got != want {
		t.Fatalf("then %+v, %v", got, err)
	}
	park()

	f.EndStreams() // as a node that closes
	for _, err = range client.WatchPrimary(t.Context(), false) {
		continue
	}
	if server.Close(); !errors.Is(err, api.ErrStreamEnded) || f.Proxies.Load() != 0 {
		t.Errorf("at the end %v, with %d proxies", err, f.Proxies.Load())
	}
}

func TestReadStates(t *testing.T) {
	server := httptest.NewServer(open(newFake()))
	defer server.Close()
	client, err := api.NewClient(api.Config{Addresses: []string{server.URL}})
	if err != nil {
		t.Fatal(err)
	}
	until := protocol.Position{Timeline: 7, LSN: 1<<63 + 1}
	if got, err := client.Reads(t.Context(), until); err != nil || got.Visible != until {
		t.Errorf("got %+v, %v", got, err)
	}
	for _, parks := range []bool{true, false} {
		next, stop := iter.Pull2(client.WatchReads(t.Context(), parks))
		if got, err, _ := next(); !got.Leaving || got.Awaited != parks {
			t.Errorf("with parks=%v: %+v, %v", parks, got, err)
		}
		stop()
	}
	if w := call(open(newFake()), "GET", "/v1/reads?lsn=0/16B3748", ""); w.Code != http.StatusBadRequest {
		t.Errorf("a wrong LSN gets %d %s", w.Code, w.Body)
	}
}
