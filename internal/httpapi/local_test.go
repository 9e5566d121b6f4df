package httpapi

import (
	"bufio"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/httpapi/peer"
	"github.com/aiondb/aiondb-ha/internal/lab/fakenode"
)

const (
	archiveSetting  = api.DatabaseSettings + "archive_command"
	archivePassword = "hunter2"
)

// sender sends a request, with pairs of header names and values, and returns the status and the body of the answer.
type sender func(method, target, body string, header ...string) (int, string)

// defaultNode returns a node with default settings, which has a password in a setting of its database.
func defaultNode(t *testing.T) (*fakenode.Node, *service, http.Handler) {
	t.Helper()
	f := newFake()
	apply(t, f, command.UpdateConfig{Key: archiveSetting, Value: "upload -p " + archivePassword},
		command.UpdateConfig{Key: "window", Value: "sunday"})
	s := newService(f, NewAuth(NewAccess([][]byte{[]byte(cluster)}, credentials.Tokens{}), nil), nil)
	return f, s, s.auth.Wrap(s.need, s)
}

// unknownUser returns a sender on loopback whose socket the kernel does not know. Its streams end at once.
func unknownUser(h http.Handler) sender {
	return func(method, target, body string, header ...string) (int, string) {
		r := from(method, target, "127.0.0.1:1", false, header...)
		r.RemoteAddr, r.Body = "127.0.0.1:2", io.NopCloser(strings.NewReader(body))
		ctx, cancel := context.WithCancel(r.Context())
		defer cancel()
		w := httptest.NewRecorder()
		h.ServeHTTP(endsAtFlush{w, cancel}, r.WithContext(ctx))
		return w.Code, w.Body.String()
	}
}

type endsAtFlush struct {
	*httptest.ResponseRecorder
	end func()
}

func (w endsAtFlush) Flush() { w.end() }

// openToStrangers repeats the routes that other users may use, so that a wrong class in the table is noticed.
var openToStrangers = strings.Fields(`status nodes overview events watchPrimary failovers metrics rules timing
	reads watchReads putKey getKey deleteKey listKeys writeKeys watch watchSeveral putSetting getSetting deleteSetting
	listSettings shards assignShard transferShard dashboard session logIn logOut
	probePrimary probeReadWrite probeMaster probeReplica probeReadOnly probeLeader probeReady probeHealth
	probeInSync`)

// walk sends the example of every route, and checks that exactly those for which want is false are refused.
func walk(t *testing.T, f *fakenode.Node, s *service, send sender, want func(route) bool, header ...string) {
	t.Helper()
	for _, row := range s.routes() {
		f.Lock()
		f.Proposed, f.SwitchedTo = nil, nil
		f.Unlock()
		rules, timing := document(t, f.Rules()), document(t, f.Timing())
		method, path, _ := strings.Cut(row.pattern, " ")
		status, body := send(method, pathParameter.ReplaceAllString(path, "2"), row.example, header...)
		advised := strings.Contains(body, "aiondb-ha token") && strings.Contains(body, "sudo") == peer.Supported
		refused := status == http.StatusUnauthorized && advised || status == http.StatusForbidden
		if refused == want(row) {
			t.Errorf("%s: status %d: %.200s", row.pattern, status, body)
		}
		changed := rules != document(t, f.Rules()) || timing != document(t, f.Timing())
		f.Lock()
		if refused && (changed || len(f.Proposed)+len(f.SwitchedTo) > 0) {
			t.Errorf("%s was refused, and has changed something", row.pattern)
		}
		f.Unlock()
	}
}

func everyRoute(route) bool { return true }

// checkStranger checks all that a local user can do who does not own the node.
func checkStranger(t *testing.T, f *fakenode.Node, s *service, as sender, header ...string) {
	t.Helper()
	send := func(method, target, body string, _ ...string) (int, string) {
		status, answer := as(method, target, body, header...)
		if strings.Contains(answer, archivePassword) {
			t.Errorf("%s %s reveals a setting of the database: %.200s", method, target, answer)
		}
		return status, answer
	}
	walk(t, f, s, send, func(row route) bool { return slices.Contains(openToStrangers, row.id) })
	for _, c := range [][3]string{
		{"PUT", "/v1/config/" + api.DatabaseSettings + "pg_hba.0", "host all postgres 127.0.0.1/32 trust"},
		{"PUT", "/v1/config/ha%2Edatabase%2Farchive_command", "true"},
		{"DELETE", "/v1/config/" + archiveSetting},
		{"GET", "/v1/config/" + archiveSetting + "?stale"},
		{"HEAD", "/v1/config/" + archiveSetting},
		{"GET", "/v1/config?prefix=" + api.DatabaseSettings},
		{"GET", "/v1/watch?prefix=" + archiveSetting},
		{"POST", "/v1/watch", `{"watches": ["kind=key", "kind=setting&prefix=ha.database/"]}`},
	} {
		if status, body := send(c[0], c[1], c[2]); status != http.StatusUnauthorized {
			t.Errorf("%s %s: status %d: %s", c[0], c[1], status, body)
		}
	}
	// This key is the command that deletes a setting.
	send("PUT", "/v1/kv/ha/delete-setting", archiveSetting)
	send("POST", "/v1/kv", `{"writes": [{"key": "ha/delete-setting", "value": "`+archiveSetting+`"}]}`)
	if w := call(open(f), "GET", "/v1/config/"+archiveSetting, ""); !strings.Contains(w.Body.String(), archivePassword) {
		t.Errorf("the setting of the database has changed: %s", w.Body)
	}
	send("GET", "/v1/config?prefix=ha.", "")
	if _, body := send("GET", "/v1/config", ""); !strings.Contains(body, "sunday") {
		t.Errorf("the list lacks an ordinary setting: %s", body)
	}
	if !restricted(t, send) {
		t.Error("the session is not restricted")
	}
}

func restricted(t *testing.T, send sender, header ...string) bool {
	t.Helper()
	var session api.Session
	_, body := send("GET", "/v1/session", "", header...)
	if err := json.Unmarshal([]byte(body), &session); err != nil {
		t.Fatal(err)
	}
	return session.Restricted
}

//test:long
func TestRoutesAsLocalStranger(t *testing.T) {
	f, s, h := defaultNode(t)
	for _, row := range s.routes() {
		if row.local == unclassified {
			t.Errorf("%s has no class: say in its field local which users need no token", row.pattern)
		}
	}
	checkStranger(t, f, s, unknownUser(h))
	checkStranger(t, f, s, unknownUser(h), "Authorization", "Bearer "+cluster)
}

func TestRouteWithoutClassIsForOwners(t *testing.T) {
	_, s, h := defaultNode(t)
	s.mount(route{pattern: "GET /v1/new", need: ScopeRead, handler: shows(s.backend.Status)})
	if status, body := unknownUser(h)("GET", "/v1/new", ""); status != http.StatusUnauthorized {
		t.Errorf("status %d: %s", status, body)
	}
}

// A node that requires no token accepts those of its secret.
func TestLocalStrangerWithToken(t *testing.T) {
	f, s, h := defaultNode(t)
	admin, read := credentials.DeriveTokens([]byte(cluster))
	send := unknownUser(h)
	walk(t, f, s, send, func(row route) bool { return row.need != ScopeAdmin || slices.Contains(openToStrangers, row.id) },
		"Authorization", "Bearer "+string(read.Bytes()))
	if status, body := send("PUT", "/v1/config/"+archiveSetting, "true",
		"Authorization", "Bearer "+string(read.Bytes())); status != http.StatusUnauthorized {
		t.Errorf("a read token sets: status %d: %s", status, body)
	}
	walk(t, f, s, send, everyRoute, "Authorization", "Bearer "+string(admin.Bytes()))
	session := login(t, h, string(admin.Bytes()))
	walk(t, f, s, send, everyRoute, session...)
	if restricted(t, send, session...) {
		t.Error("the session of an admin token is restricted")
	}
}

func TestStrangerSavesStateWithoutDatabaseSettings(t *testing.T) {
	f, _, h := defaultNode(t)
	apply(t, f, command.DeleteSetting(archiveSetting))
	if status, body := unknownUser(h)("GET", "/v1/snapshot", ""); status != 200 || !strings.Contains(body, "sunday") {
		t.Errorf("status %d: %s", status, body)
	}
}

func TestWatchHidesDatabaseSettings(t *testing.T) {
	_, _, h := defaultNode(t)
	server := httptest.NewServer(h)
	defer server.Close()
	_, read := credentials.DeriveTokens([]byte(cluster))
	for _, c := range [][3]string{
		{"GET", "/v1/watch?from=1"},
		{"GET", "/v1/watch?from=1&kind=setting"},
		{"POST", "/v1/watch", `{"watches": ["kind=key&from=1", "from=1"]}`},
	} {
		for _, token := range []string{"", string(read.Bytes())} {
			r, err := http.NewRequestWithContext(t.Context(), c[0], server.URL+c[1], strings.NewReader(c[2]))
			if err != nil {
				t.Fatal(err)
			}
			r.Header = http.Header{"Via": {"1.1 proxy"}, "Authorization": {"Bearer " + token}}
			answer, err := server.Client().Do(r)
			if err != nil {
				t.Fatal(err)
			}
			var text string
			for lines := bufio.NewScanner(answer.Body); !strings.Contains(text, "sunday") && lines.Scan(); {
				text += lines.Text()
			}
			_ = answer.Body.Close()
			if !strings.Contains(text, "sunday") || strings.Contains(text, archivePassword) != (token != "") {
				t.Errorf("%s %s with token %q: %s", c[0], c[1], token, text)
			}
		}
	}
}
