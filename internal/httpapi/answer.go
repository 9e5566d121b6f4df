package httpapi

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fsm"
)

// statusClientGone is the status of a request whose client has closed the
// connection. It is never sent.
const statusClientGone = 499

func badRequest(format string, args ...any) error {
	return api.Errorf(http.StatusBadRequest, api.CodeBadRequest, format, args...)
}

// classify returns the answer to an error of the backend. An unknown outcome
// takes precedence: a caller that reads "no quorum" may assume that nothing was
// done.
func classify(err error) *api.Error {
	var (
		answer     *api.Error
		refused    *fsm.RefusedError
		revision   *fsm.RevisionError
		compacted  *fsm.CompactedError
		notLeader  *failover.NotLeaderError
		notPrimary *failover.NotPrimaryError
		tooLarge   *http.MaxBytesError
	)
	if errors.As(err, &answer) {
		return answer
	}
	e := &api.Error{Status: http.StatusServiceUnavailable, Message: err.Error()}
	switch {
	case errors.Is(err, failover.ErrOutcomeUnknown):
		e.Status, e.Code = http.StatusGatewayTimeout, api.CodeUnknownOutcome
	case errors.As(err, &revision):
		e.Status, e.Code, e.Revision = http.StatusConflict, api.CodeRevision, &revision.Have
	case errors.As(err, &compacted):
		e.Status, e.Code, e.Revision = http.StatusGone, api.CodeCompacted, &compacted.Oldest
	case errors.As(err, &refused), errors.Is(err, failover.ErrBusy), errors.Is(err, failover.ErrNoSuccessor):
		e.Status, e.Code = http.StatusConflict, api.CodeRefused
	case errors.As(err, &notPrimary):
		e.Code, e.Primary, e.Address = api.CodeNotPrimary, notPrimary.Primary, notPrimary.Address
	case errors.Is(err, failover.ErrNotPrimary):
		e.Code = api.CodeNotPrimary
	case errors.Is(err, failover.ErrNoQuorum):
		e.Code = api.CodeNoQuorum
	case errors.As(err, &notLeader):
		e.Code, e.Leader = api.CodeNotLeader, notLeader.Leader
	case errors.Is(err, failover.ErrNotLeader):
		e.Code = api.CodeNotLeader
	case errors.Is(err, fsm.ErrHalted):
		e.Code = api.CodeHalted
	case errors.Is(err, failover.ErrClosed):
		e.Code = api.CodeClosed
	case errors.As(err, &tooLarge):
		e.Status, e.Code = http.StatusRequestEntityTooLarge, api.CodeTooLarge
		e.Message = fmt.Sprintf("the request body is too large: at most %d bytes are allowed", tooLarge.Limit)
	case errors.Is(err, context.DeadlineExceeded):
		e.Status, e.Code = http.StatusGatewayTimeout, api.CodeTimeout
		e.Message = "the request timed out: " + e.Message
	case errors.Is(err, context.Canceled):
		e.Status, e.Code = statusClientGone, api.CodeTimeout
	default:
		e.Status, e.Code = http.StatusInternalServerError, api.CodeInternal
	}
	return e
}

// answeredError is a failure that the client has received in a stream. Only the journal still needs it.
type answeredError struct{ error }

func (s *service) fail(w http.ResponseWriter, r *http.Request, err error) {
	if errors.As(err, new(answeredError)) {
		return
	}
	e := new(*classify(err))
	e.Message = s.inNotation(e.Message)
	switch e.Status {
	case statusClientGone:
		return
	case http.StatusInternalServerError:
		s.log.Error("a request failed", "method", r.Method, "path", r.URL.Path, "error", err)
	default:
		s.log.Debug("a request was rejected", "method", r.Method, "path", r.URL.Path, "code", e.Code, "error", err)
	}
	writeError(w, e)
}

func writeError(w http.ResponseWriter, e *api.Error) {
	if e.Status == http.StatusServiceUnavailable {
		w.Header().Set("Retry-After", "1")
	}
	if e.Status == http.StatusUnauthorized {
		w.Header().Set("WWW-Authenticate", `Bearer realm="aiondb-ha"`)
	}
	_ = writeJSON(w, e.Status, e)
}

// writeJSON answers with one JSON document and a line break. If the document
// cannot be encoded, it returns the error and writes nothing.
func writeJSON(w http.ResponseWriter, status int, document any) error {
	text, err := encode(document)
	if err != nil {
		return fmt.Errorf("encoding the answer: %w", err)
	}
	w.Header().Set("Content-Type", "application/json; charset=utf-8")
	w.Header().Set("Content-Length", strconv.Itoa(len(text)))
	w.WriteHeader(status)
	_, _ = w.Write(text) //nolint:gosec // G705: JSON with nosniff. There is nobody to report an error to.
	return nil
}

// encode returns JSON without HTML escapes, and a line break.
func encode(document any) ([]byte, error) {
	switch d := document.(type) {
	case api.KeyValue:
		defer takeTurn(len(d.Value))()
		return d.MarshalJSON() // it has that form, and an encoder would parse and copy it
	case api.SettingValue:
		return encodeItem(d, len(d.Value))
	}
	return encodeItem(document, 0)
}

// encodeItem is encode for a part of an answer that has size bytes in all.
func encodeItem(item any, size int) ([]byte, error) {
	defer takeTurn(size)()
	if entry, is := item.(api.Entry); is {
		return entry.MarshalJSON()
	}
	var buf bytes.Buffer
	enc := json.NewEncoder(&buf)
	enc.SetEscapeHTML(false)
	err := enc.Encode(item)
	return buf.Bytes(), err
}

// writeList answers with document, whose first field is an empty list, and inserts items
// into that list. They have size bytes in all. It encodes them one by one, so that a client
// that does not read costs little memory.
func writeList[T any](w http.ResponseWriter, document any, items []T, size int) error {
	frame, err := encode(document)
	if err != nil {
		return fmt.Errorf("encoding the answer: %w", err)
	}
	begin, end, _ := strings.Cut(string(frame), "]")
	w.Header().Set("Content-Type", "application/json; charset=utf-8")
	_, _ = io.WriteString(w, begin)
	for i, item := range items {
		if i > 0 {
			_, _ = io.WriteString(w, ",") // after an error, the next write fails too
		}
		text, err := encodeItem(item, size)
		if err == nil {
			_, err = w.Write(text)
		}
		if err != nil {
			panic(http.ErrAbortHandler) // the client must not take half a list for the whole
		}
	}
	_, _ = io.WriteString(w, "]"+end)
	return nil
}
