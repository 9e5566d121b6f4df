package route

import (
	"errors"
	"testing"

	"github.com/aiondb/aiondb-ha/failover"
)

// A first attempt may fail because the leadership was lost after the entry was stored.
func TestOnlyWhatWasNotDoneIsRepeatedAtOnce(t *testing.T) {
	if !notLeader(failover.ErrNotLeader) || notLeader(errors.Join(failover.ErrNotLeader, failover.ErrOutcomeUnknown)) {
		t.Error("a write of unknown outcome would be repeated, or a refused one would not")
	}
}
