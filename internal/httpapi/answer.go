package httpapi

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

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
	case errors.As(err, &refused), errors.Is(err, failover.ErrBusy):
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
	e := classify(err)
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
	_ = writeJSON(w, e.Status, e)
}

// writeJSON answers with one JSON document and a line break. If the document
// cannot be encoded, it returns the error and writes nothing.
func writeJSON(w http.ResponseWriter, status int, document any) error {
	var buf bytes.Buffer
	enc := json.NewEncoder(&buf)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(document); err != nil {
		return fmt.Errorf("encoding the answer: %w", err)
	}
	w.Header().Set("Content-Type", "application/json; charset=utf-8")
	w.Header().Set("Content-Length", strconv.Itoa(buf.Len()))
	w.WriteHeader(status)
	_, _ = w.Write(buf.Bytes()) // there is nobody to report an error to
	return nil
}

// writeList answers with document, whose first field is an empty list, and inserts items
// into that list. It encodes them one by one, so that a client that does not read costs
// little memory.
func writeList[T any](w http.ResponseWriter, document any, items []T) error {
	var frame, buf bytes.Buffer
	enc := json.NewEncoder(&frame)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(document); err != nil {
		return fmt.Errorf("encoding the answer: %w", err)
	}
	begin, end, _ := strings.Cut(frame.String(), "]")
	w.Header().Set("Content-Type", "application/json; charset=utf-8")
	_, _ = io.WriteString(w, begin)
	enc = json.NewEncoder(&buf)
	enc.SetEscapeHTML(false)
	for i, item := range items {
		buf.Reset()
		if i > 0 {
			buf.WriteByte(',')
		}
		err := enc.Encode(item)
		if err == nil {
			_, err = w.Write(buf.Bytes())
		}
		if err != nil {
			panic(http.ErrAbortHandler) // the client must not take half a list for the whole
		}
	}
	_, _ = io.WriteString(w, "]"+end)
	return nil
}

// request has the parameters of the query string.
type request struct {
	query       url.Values
	timeout     time.Duration
	consistency fsm.Consistency
}

// parse reads the query string. It rejects parameters that are not in params:
// without ?stale, a misspelt ?stael would change the meaning of the answer.
func parse(r *http.Request, params ...string) (request, error) {
	return parseQuery(r.URL.RawQuery, params...)
}

func parseQuery(text string, params ...string) (request, error) {
	query, err := url.ParseQuery(text)
	if err != nil {
		return request{}, badRequest("invalid query string: %v", err)
	}
	for name, values := range query {
		if name != "timeout" && !slices.Contains(params, name) {
			return request{}, badRequest("unknown parameter %q: want %s", name, strings.Join(append(params, "timeout"), ", "))
		}
		if len(values) > 1 && name != paramKey {
			return request{}, badRequest("parameter %q occurs %d times: give it once", name, len(values))
		}
	}
	req := request{query: query, timeout: api.DefaultTimeout}
	if text := query.Get("timeout"); text != "" {
		d, err := time.ParseDuration(text)
		if err != nil || d <= 0 || d > api.MaxTimeout {
			return request{}, badRequest("timeout %q: want a duration such as 500ms or 2s, at most %s", text, api.MaxTimeout)
		}
		req.timeout = d
	}
	stale, err := req.flag("stale", false)
	if err != nil {
		return request{}, err
	}
	if stale {
		req.consistency = fsm.Stale
	}
	return req, nil
}

// flag returns a boolean parameter. ?name without a value means true.
func (q request) flag(name string, byDefault bool) (bool, error) {
	if !q.query.Has(name) {
		return byDefault, nil
	}
	text := q.query.Get(name)
	if text == "" {
		return true, nil
	}
	on, err := strconv.ParseBool(text)
	if err != nil {
		return false, badRequest("parameter %s=%q: want true or false", name, text)
	}
	return on, nil
}

// context returns the context of r with the deadline of the request.
func (q request) context(r *http.Request) (context.Context, context.CancelFunc) {
	return context.WithTimeout(r.Context(), q.timeout)
}

// readJSON decodes the body into target. Unknown fields are an error. An empty body
// leaves target unchanged.
func readJSON(r *http.Request, target any) error {
	body, err := io.ReadAll(r.Body)
	if err != nil || len(bytes.TrimSpace(body)) == 0 {
		return err
	}
	dec := json.NewDecoder(bytes.NewReader(body))
	dec.DisallowUnknownFields()
	if err := dec.Decode(target); err != nil {
		return badRequest("invalid request body: %s", strings.TrimPrefix(err.Error(), "json: "))
	}
	if _, err := dec.Token(); !errors.Is(err, io.EOF) {
		return badRequest("invalid request body: more than one JSON value")
	}
	return nil
}

// receive reads the whole body into memory, before the request takes a place, so a slow
// client does not delay others. The body of a PUT may have api.MaxValueLen bytes, any
// other body api.MaxRequestLen.
func receive(w http.ResponseWriter, r *http.Request) error {
	if r.Body == nil {
		r.Body = http.NoBody
	}
	limit := int64(api.MaxRequestLen)
	if r.Method == http.MethodPut {
		limit = api.MaxValueLen
	}
	if r.ContentLength > limit { // reject it before the client sends it
		return &http.MaxBytesError{Limit: limit}
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, limit))
	if err != nil && !errors.As(err, new(*http.MaxBytesError)) {
		return badRequest("reading the request body: %v", err)
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	return err
}
