package localcluster

import (
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/demodb"
	"github.com/aiondb/aiondb-ha/protocol"
)

func TestOutcome(t *testing.T) {
	lost := errors.New("connection reset")
	for _, tt := range []struct {
		name string
		a    answer
		sent bool
		err  error
		kind OpKind
		want Outcome
	}{
		{"done", answer{status: 200}, true, nil, OpPut, OK},
		{"no connection", answer{}, false, lost, OpPut, Refused},
		{"connection lost", answer{}, true, lost, OpPut, Unknown},
		{"nothing there", answer{status: 404, Code: "not_found"}, true, nil, OpGet, OK},
		{"a path that does not exist", answer{status: 404, Code: "not_found"}, true, nil, OpPut, Refused},
		{"no quorum", answer{status: 503, Code: "no_quorum"}, true, nil, OpPut, Refused},
		{"another primary", answer{status: 503, Code: "not_primary"}, true, nil, OpPut, Refused},
		{"unknown", answer{status: 504, Code: "unknown_outcome"}, true, nil, OpPut, Unknown},
		{"a code that is not known", answer{status: 503, Code: "brand_new"}, true, nil, OpPut, Unknown},
		{"an internal error", answer{status: 500, Code: "internal"}, true, nil, OpPut, Unknown},
		{"another revision", answer{status: 409, Code: api.CodeRevision}, true, nil, OpCompare, Differs},
		{"another revision, not asked for", answer{status: 409, Code: api.CodeRevision}, true, nil, OpPut, Refused},
		{"no space in the log", answer{status: 507, Code: demodb.CodeLogFull}, true, nil, OpPut, Refused},
	} {
		if got, _ := outcome(tt.a, tt.sent, tt.err, tt.kind); got != tt.want {
			t.Errorf("%s: %s, want %s", tt.name, got, tt.want)
		}
	}
}

// lateServer acknowledges a write in epoch 1, after the answer has ceased to be valid.
type lateServer struct{ meanwhile func() }

func (s lateServer) RoundTrip(*http.Request) (*http.Response, error) {
	s.meanwhile()
	return &http.Response{StatusCode: http.StatusOK, Header: http.Header{demodb.HeaderValid: {"1"}},
		Body: io.NopCloser(strings.NewReader(`{"epoch":1}`))}, nil
}

// At distance, a slow commit counts. It is unknown only if it may be the old answer of a server that was stopped.
func TestSlowCommits(t *testing.T) {
	for name, tt := range map[string]struct {
		slowCommits       bool
		before, meanwhile protocol.Epoch // the latest that has acknowledged
		want              Outcome
	}{
		"on loopback":                     {false, 1, 1, Unknown},
		"at distance":                     {true, 1, 1, OK},
		"overtaken":                       {true, 1, 2, Unknown},
		"sent after a successor's answer": {true, 2, 2, OK}, // for DualPrimaryAcks to find
	} {
		l := &Load{cfg: LoadConfig{slowCommits: tt.slowCommits}, epoch: tt.before, change: make(chan struct{})}
		l.http = &http.Client{Transport: lateServer{func() {
			l.epoch = tt.meanwhile
			l.start -= time.Second // moves the clock of the load ahead
		}}}
		o := l.do(t.Context(), request{node: Node{APIAddr: "node"}, path: databasePath, op: Op{Kind: OpPut}})
		if o.Outcome != tt.want {
			t.Errorf("%s: %s, want %s", name, o.Outcome, tt.want)
		}
	}
}
