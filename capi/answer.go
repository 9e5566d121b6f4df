//go:build linux && cgo

package main

// #include "aiondb_ha.h"
import "C"

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	ha "github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/fsm"
)

// errInvalid is the error of a caller that must change its arguments.
var errInvalid = errors.New("invalid argument")

// invalidError is an errInvalid with a text of its own.
type invalidError struct{ error }

func (e invalidError) Is(target error) bool { return target == errInvalid }

func invalid(format string, args ...any) error { return invalidError{fmt.Errorf(format, args...)} }

func clearBuffer(out *C.aha_buffer) {
	if out != nil {
		*out = C.aha_buffer{}
	}
}

func setBuffer(out *C.aha_buffer, text string) {
	if out != nil {
		*out = C.aha_buffer{data: C.CString(text), size: C.size_t(len(text))}
	}
}

// fail stores the text of err and returns its code.
func fail(out *C.aha_buffer, err error) C.int {
	setBuffer(out, err.Error())
	return codeOf(err)
}

// codeOf returns the code of an error. An unknown outcome takes precedence, because the others
// promise that nothing was done.
func codeOf(err error) C.int {
	var refused *fsm.RefusedError
	var revision *fsm.RevisionError
	switch {
	case errors.Is(err, ha.ErrOutcomeUnknown):
		return C.AHA_OUTCOME_UNKNOWN
	case errors.Is(err, errInvalid), errors.Is(err, ha.ErrWrongSecret):
		return C.AHA_INVALID
	case errors.As(err, &revision):
		return C.AHA_WRONG_REVISION
	case errors.As(err, &refused), errors.Is(err, failover.ErrBusy):
		return C.AHA_REFUSED
	case errors.Is(err, fencing.ErrLeaseExpired):
		return C.AHA_LEASE_EXPIRED
	case errors.Is(err, ha.ErrNotPrimary):
		return C.AHA_NOT_PRIMARY
	case errors.Is(err, ha.ErrNoQuorum):
		return C.AHA_NO_QUORUM
	case errors.Is(err, ha.ErrNotLeader):
		return C.AHA_NOT_LEADER
	case errors.Is(err, ha.ErrClosed):
		return C.AHA_CLOSED
	case errors.Is(err, context.DeadlineExceeded):
		return C.AHA_TIMEOUT
	}
	return C.AHA_FAILED
}

// answer stores v as JSON, or err.
func answer(out *C.aha_buffer, v any, err error) C.int {
	if err == nil {
		var text []byte
		if text, err = json.Marshal(v); err == nil {
			setBuffer(out, string(text))
			return C.AHA_OK
		}
	}
	return fail(out, err)
}
