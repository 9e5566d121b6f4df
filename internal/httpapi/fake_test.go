package httpapi

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/lab/fakenode"
)

// newFake returns a node with an empty journal.
func newFake() *fakenode.Node {
	f := fakenode.New()
	f.Records = nil
	return f
}

// apply commits commands and forgets that they were proposed.
func apply(t *testing.T, f *fakenode.Node, commands ...command.Command) {
	t.Helper()
	for _, c := range commands {
		result, err := f.Propose(t.Context(), c)
		if err == nil {
			err = result.Err()
		}
		if err != nil {
			t.Fatalf("%s: %v", c.Name(), err)
		}
	}
	f.Proposed = nil
}

// call sends a request to h, with pairs of header names and values.
func call(h http.Handler, method, target, body string, header ...string) *httptest.ResponseRecorder {
	r := httptest.NewRequest(method, target, strings.NewReader(body))
	for i := 0; i+1 < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w
}

// sameJSON compares two JSON documents, ignoring white space.
func sameJSON(t *testing.T, got, want string) {
	t.Helper()
	var g, w bytes.Buffer
	if err := json.Compact(&g, []byte(got)); err != nil {
		t.Fatalf("not JSON: %v: %s", err, got)
	}
	if err := json.Compact(&w, []byte(want)); err != nil {
		t.Fatalf("the expected text is not JSON: %v: %s", err, want)
	}
	if g.String() != w.String() {
		t.Errorf("got  %s\nwant %s", g.String(), w.String())
	}
}

// document returns v as JSON. Package api checks the form.
func document(t *testing.T, v any) string {
	t.Helper()
	raw, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	return string(raw)
}

func errorCode(t *testing.T, w *httptest.ResponseRecorder) api.Code {
	t.Helper()
	raw, _ := io.ReadAll(w.Result().Body)
	var body api.Error
	if err := json.Unmarshal(raw, &body); err != nil || body.Message == "" {
		t.Fatalf("status %d without an error document: %q", w.Code, raw)
	}
	return body.Code
}

// open returns the API of f without tokens.
func open(f *fakenode.Node) http.Handler { return serveWith(f, NewAccess(nil, credentials.Tokens{})) }

func serveWith(f *fakenode.Node, access *Access) http.Handler {
	return New(f, NewAuth(access, nil), nil)
}
