package api

import (
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/aiondb/aiondb-ha/protocol"
)

// Code is the kind of an error. Programs must use the code, never the text.
type Code string

// The codes, with their HTTP status.
const (
	CodeNoQuorum       Code = "no_quorum"         // 503: too few voters are reachable
	CodeRefused        Code = "refused"           // 409: the state of the cluster does not allow it
	CodeRevision       Code = "revision_mismatch" // 409: the key has another revision, given as Error.Revision
	CodeCompacted      Code = "compacted"         // 410: not all updates that a watcher wants are kept
	CodeUnknownOutcome Code = "unknown_outcome"   // 504: the write may or may not take effect
	CodeNotPrimary     Code = "not_primary"       // 503: with Primary and Address if known
	CodeNotLeader      Code = "not_leader"        // 503: with Leader if known
	CodeBadRequest     Code = "bad_request"       // 400, 405
	CodeTooLarge       Code = "too_large"         // 413
	CodeNotFound       Code = "not_found"         // 404
	CodeForbidden      Code = "forbidden"         // 403: not from this address, host or web site
	CodeUnauthorized   Code = "unauthorized"      // 401: the token is missing or wrong
	CodeReadOnly       Code = "read_only"         // 403: the token allows only reads
	CodeTimeout        Code = "timeout"           // 504: a read or a switchover did not finish in time
	CodeBusy           Code = "busy"              // 503: too many requests at once
	CodeClosed         Code = "closed"            // 503: the node is shutting down
	CodeHalted         Code = "halted"            // 503: the node has stopped applying commands
	CodeInternal       Code = "internal"          // 500
)

// NothingDone reports whether a request that got this code changed nothing, and
// will not change anything later.
func (c Code) NothingDone() bool {
	switch c {
	case CodeNoQuorum, CodeRefused, CodeRevision, CodeNotPrimary, CodeNotLeader, CodeBadRequest, CodeTooLarge,
		CodeNotFound, CodeForbidden, CodeUnauthorized, CodeReadOnly, CodeBusy, CodeClosed:
		return true
	}
	return false
}

// elsewhere reports whether another node may be able to answer the request.
func (c Code) elsewhere() bool {
	switch c {
	case CodeNoQuorum, CodeNotPrimary, CodeNotLeader, CodeBusy, CodeClosed, CodeHalted, CodeTimeout, CodeInternal,
		CodeCompacted:
		return true
	}
	return false
}

// Error is the answer to a request that failed.
type Error struct {
	Message string          `json:"error"`
	Code    Code            `json:"code"`
	Leader  protocol.NodeID `json:"leader,omitempty"`
	Primary protocol.NodeID `json:"primary,omitempty"`
	Address string          `json:"address,omitempty"` // of the primary's database
	// PrimaryAPI is the URL of the primary's API, for CodeNotPrimary from /v1/data.
	PrimaryAPI string `json:"primary_api,omitempty"`
	// Revision is the revision of the key, 0 if there is no such key, for CodeRevision. For
	// CodeCompacted it is the first revision from which on the node has all updates.
	Revision *uint64 `json:"revision,omitempty"`

	Status int `json:"-"` // HTTP status
}

// Error returns the message of the node.
func (e *Error) Error() string { return e.Message }

// Is makes errors.Is(err, ErrOutcomeUnknown) true for CodeUnknownOutcome, and recognizes ErrNoDryRun.
func (e *Error) Is(target error) bool {
	if target == ErrNoDryRun {
		return e.Code == CodeBadRequest && strings.HasPrefix(e.Message, `unknown parameter "dry_run"`)
	}
	return target == ErrOutcomeUnknown && e.Code == CodeUnknownOutcome
}

// Errorf returns an Error with a formatted message.
func Errorf(status int, code Code, format string, args ...any) *Error {
	return &Error{Status: status, Code: code, Message: fmt.Sprintf(format, args...)}
}

// NoKey returns the answer to the read of a key that does not exist.
func NoKey(key string) *Error {
	return Errorf(http.StatusNotFound, CodeNotFound, "key %q does not exist", key)
}

// ErrOutcomeUnknown means that a write may or may not take effect, now or later. The
// Client never repeats such a write. Read the state before you repeat it.
var ErrOutcomeUnknown = errors.New("outcome unknown: the write may or may not take effect")

// ErrNoDryRun means that a node has rejected a request with Config.DryRun.
var ErrNoDryRun = errors.New("the node runs a release without dry runs, and has changed nothing")

// ErrStreamEnded means that an event stream ended after it had begun.
var ErrStreamEnded = errors.New("the event stream ended")

// The causes of a NoAnswerError that are not errors of the network.
var (
	// ErrNotANode means that another program answers at the address.
	ErrNotANode = errors.New("the server at this address is not the API of an aiondb-ha node")
	// ErrNeedsTLS means that the address of the node must begin with https://.
	ErrNeedsTLS = errors.New("the node requires TLS: use https://")
	// ErrNoTLS means that the address of the node must begin with http://.
	ErrNoTLS = errors.New("the node does not use TLS: use http:// on its own machine")
)

// NoAnswerError means that a node did not answer, or that the answer is not that of a
// node.
type NoAnswerError struct {
	URL string // of the node's API
	Err error  // the cause
	// Unknown is true if the request was a write that may have reached the node.
	Unknown bool
}

// Error names the node and the cause.
func (e *NoAnswerError) Error() string {
	text := fmt.Sprintf("no answer from %s: %v", e.URL, e.Err)
	if e.Unknown {
		text = fmt.Sprintf("%v: %s", ErrOutcomeUnknown, text)
	}
	return text
}

// Unwrap returns the cause.
func (e *NoAnswerError) Unwrap() error { return e.Err }

// Is makes errors.Is(err, ErrOutcomeUnknown) true if Unknown is set.
func (e *NoAnswerError) Is(target error) bool { return target == ErrOutcomeUnknown && e.Unknown }
