package httpapi

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/protocol"
)

// The journal has the changes of people with the names of their tokens. It has no keys, no values and no
// tokens.
func TestRequestsAreRecorded(t *testing.T) {
	const alice = "alice." + adminToken
	f := newFake()
	access := NewAccess([][]byte{[]byte(cluster)}, credentials.Tokens{
		Admin: []protocol.Secret{protocol.NewSecret(alice), protocol.NewSecret(admin2Token)}})
	h := New(f, NewAuth(access, nil), nil)
	derived, _ := credentials.DeriveTokens([]byte(cluster))
	send := func(token, method, path, body string) *http.Header {
		w := call(h, method, path, body, "Authorization", "Bearer "+token)
		header := w.Header()
		return &header
	}
	send(alice, "POST", "/v1/pause", `{"reason":"new switch"}`)
	send(alice, "GET", "/v1/pause", "")
	send(alice, "PUT", "/v1/kv/key", "value")
	send(alice, "PUT", "/v1/config/mode", "hidden")
	send(admin2Token, "DELETE", "/v1/pause", "")
	send(string(derived.Bytes()), "POST", "/v1/timing", `{"nonsense":`+strings.Repeat("1", 2*maxRecordedBody)+`}`)
	send("wrong", "DELETE", "/v1/pause", "")
	f.Lock()
	got := slices.Clone(f.Requests)
	f.Unlock()
	want := []string{
		`alice: POST /v1/pause {"reason":"new switch"}`, "alice: PUT /v1/config/mode",
		unnamed + ": DELETE /v1/pause", derivedName + `: POST /v1/timing {"nonsense":1`,
	}
	if !slices.EqualFunc(got, want, strings.HasPrefix) || len(got[len(got)-1]) > 2*maxRecordedBody {
		t.Errorf("the journal has\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	if text := strings.Join(got, "\n"); strings.Contains(text, adminToken) || strings.Contains(text, "hidden") {
		t.Errorf("the journal has a secret:\n%s", text)
	}
	if p := f.Rules().Pause; p != nil {
		t.Errorf("still paused: %+v", p)
	}
	send(alice, "POST", "/v1/pause", `{}`)
	if p := f.Rules().Pause; p == nil || p.By != "alice" {
		t.Errorf("paused: %+v", p)
	}
}

func TestRefusedValueIsNotRecorded(t *testing.T) {
	f := newFake()
	f.Err = &fsm.RefusedError{Reason: "not in name=value format: madeup77"}
	h := serveWith(f, newTestAccess())
	requests := []string{"PUT /v1/config/a", "DELETE /v1/config/a", "PUT /v1/config/a=madeup77",
		"PUT /v1/config/a?value=madeup77", "PUT /v1/snapshot"}
	for i, request := range requests {
		method, path, _ := strings.Cut(request, " ")
		w := call(h, method, path, `{"madeup77":1}`+"\n", "Authorization", "Bearer "+adminToken)
		if i == 0 && !strings.Contains(w.Body.String(), "madeup77") {
			t.Errorf("the sender does not learn the reason: %s", w.Body)
		}
	}
	if text := strings.Join(f.Requests, "\n"); len(f.Requests) != len(requests) || strings.Contains(text, "madeup77") ||
		!strings.Contains(text, "PUT /v1/config/a: refused") {
		t.Errorf("the journal has:\n%s", text)
	}
}
