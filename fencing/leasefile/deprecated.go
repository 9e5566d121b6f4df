package leasefile

import (
	"fmt"

	"github.com/aiondb/aiondb-ha/fencing"
)

// ErrUnwritten meant that the writer died during a write.
//
// Deprecated: No function returns it. Test for [fencing.ErrNotPrimary].
var ErrUnwritten = fmt.Errorf("%w: the lease file was left half written", fencing.ErrNotPrimary)
