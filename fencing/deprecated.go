package fencing

import (
	"time"
)

// Help is an earlier name.
//
// Deprecated: Use [Support].
type Help = Support

// Outwait is an earlier name.
//
// Deprecated: Use [LeaseWait].
type Outwait = LeaseWait

// Stamps is an earlier name.
//
// Deprecated: Use [Renewals].
type Stamps = Renewals

// NewHelp is an earlier name.
//
// Deprecated: Use [NewSupport].
func NewHelp(now time.Duration) *Support {
	return NewSupport(now)
}

// OverAfter is an earlier name.
//
// Deprecated: Use [ExpiredAfter].
func OverAfter(d time.Duration) time.Duration {
	return ExpiredAfter(d)
}
