package localcluster

import (
	"errors"
	"testing"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/demodb"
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
