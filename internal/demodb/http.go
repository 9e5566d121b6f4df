package demodb

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/replog"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Limits of the time for a request.
const (
	DefaultTimeout = pace.Patience
	MaxTimeout     = time.Minute

	dataPath = "/v1/data"

	// HeaderValid names the header with the validity of a primary's answer, in ms from the
	// arrival of the request. See Handler.
	HeaderValid = "Aiondb-Ha-Valid-Ms"
)

// errBadRequest is wrapped by errors about the request itself.
var errBadRequest = errors.New("bad request")

// Handler returns the HTTP API of the database.
//
//	PUT    /v1/data/{key}   the body is the value   200 {"epoch","lsn"}
//	DELETE /v1/data/{key}                           200 {"epoch","lsn"}
//	GET    /v1/data/{key}                           200 {"key","value","epoch","lsn"}
//	GET    /v1/data?from=N                          200 the committed log, a JSON line a record; see dump
//
// The key is path-escaped, but slashes need no escaping. A value that is not UTF-8 has
// the field "value_base64" instead of "value". ?timeout=2s limits the request; the
// default is 5 s, the maximum 60 s. Reads are current and need the primary. With
// ?stale=true any node answers, with "stale": true and "age_ms", the maximum age, -1 if
// unknown.
//
// If the primary has a lease, its answers have the header Aiondb-Ha-Valid-Ms, in whole
// milliseconds since the request arrived. A client notes the time before it sends the
// request. An answer that takes longer than the header says has an unknown outcome: the
// process may have been stopped before it sent the answer, and may have been replaced since.
// A client that ignores the header loses no write, and each read was current at some time
// during the request. But it may get answers from two primaries. See fencing.ValidFor.
//
// Errors are api.Error. Nothing was done with not_primary (503, with "primary" and "address"
// if known), no_quorum (503) and timeout (504). With unknown_outcome (504) a write may or
// may not survive. The others are not_found (404), bad_request (400), too_large (413)
// and internal (500).
//
// An http.ServeMux in front would change keys with "//" or "..".
func (db *DB) Handler() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := db.serveHTTP(answer{w, db.Now, db.Now()}, r); err != nil {
			writeError(w, err)
		}
	})
}

// answer is a ResponseWriter that knows when the request arrived.
type answer struct {
	http.ResponseWriter
	clock   func() time.Duration // the guard's
	arrived time.Duration
}

// validUntil sets HeaderValid, rounded down, for an answer that is valid until a time on the
// guard's clock.
func (w answer) validUntil(until time.Duration) {
	if valid := fencing.ValidFor(w.arrived, w.clock(), until); valid != fencing.NoDeadline {
		w.Header().Set(HeaderValid, strconv.FormatInt(valid.Milliseconds(), 10))
	}
}

func (db *DB) serveHTTP(w answer, r *http.Request) error {
	query, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return fmt.Errorf("%w: %w", errBadRequest, err)
	}
	timeout, err := parseTimeout(query.Get("timeout"))
	if err != nil {
		return err
	}
	stale, err := parseBool(query.Get("stale"))
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(r.Context(), timeout)
	defer cancel()
	path := r.URL.EscapedPath()
	if path == dataPath || path == dataPath+"/" {
		if r.Method != http.MethodGet {
			return methodNotAllowed(w, "GET")
		}
		return db.serveDump(ctx, w, query.Get("from"), stale)
	}
	escaped, ok := strings.CutPrefix(path, dataPath+"/")
	if !ok {
		return fmt.Errorf("%w: want %s/{key}", ErrNotFound, dataPath)
	}
	key, err := url.PathUnescape(escaped)
	if err != nil || !utf8.ValidString(key) {
		return fmt.Errorf("%w: the key is not path-escaped UTF-8", errBadRequest)
	}
	switch r.Method {
	case http.MethodGet:
		return db.serveGet(ctx, w, key, stale)
	case http.MethodPut:
		value, err := io.ReadAll(http.MaxBytesReader(w, r.Body, MaxValueLen))
		if tooLarge := (*http.MaxBytesError)(nil); errors.As(err, &tooLarge) {
			return fmt.Errorf("%w: the limit of a value is %d bytes", ErrTooLarge, MaxValueLen)
		}
		if err != nil {
			return fmt.Errorf("%w: read the value: %w", errBadRequest, err)
		}
		return db.serveWrite(ctx, w, newPut(key, value))
	case http.MethodDelete:
		return db.serveWrite(ctx, w, newDelete(key))
	}
	return methodNotAllowed(w, "GET, PUT, DELETE")
}

func (db *DB) serveWrite(ctx context.Context, w answer, c change) error {
	ack, until, err := db.submit(ctx, c)
	if err != nil {
		return err
	}
	w.validUntil(until)
	return writeJSON(w, http.StatusOK, ack)
}

// entryJSON is the answer to a GET.
type entryJSON struct {
	Key string `json:"key"`
	valueJSON
	Epoch protocol.Epoch `json:"epoch"`
	LSN   protocol.LSN   `json:"lsn"`
	Stale bool           `json:"stale,omitempty"`
	AgeMS *int64         `json:"age_ms,omitempty"`
}

// valueJSON is a value: text, or base64 if it is not UTF-8.
type valueJSON struct {
	Value  *string `json:"value,omitempty"`
	Base64 *string `json:"value_base64,omitempty"`
}

func newValueJSON(value []byte) valueJSON {
	if utf8.Valid(value) {
		s := string(value)
		return valueJSON{Value: &s}
	}
	s := base64.StdEncoding.EncodeToString(value)
	return valueJSON{Base64: &s}
}

// value returns the bytes; nil if there is no value.
func (v valueJSON) value() ([]byte, error) {
	switch {
	case v.Value != nil:
		return []byte(*v.Value), nil
	case v.Base64 != nil:
		return base64.StdEncoding.DecodeString(*v.Base64)
	}
	return nil, nil
}

func (db *DB) serveGet(ctx context.Context, w answer, key string, stale bool) error {
	entry := entryJSON{Key: key}
	var e Entry
	var err error
	if stale {
		var age time.Duration
		if e, age, err = db.GetStale(key); err == nil {
			ms := ageMS(age)
			entry.Stale, entry.AgeMS = true, &ms
		}
	} else {
		var until time.Duration
		if e, until, err = db.get(ctx, key); err == nil || errors.Is(err, ErrNotFound) {
			w.validUntil(until)
		}
	}
	if err != nil {
		return err
	}
	entry.valueJSON, entry.Epoch, entry.LSN = newValueJSON(e.Value), e.Epoch, e.LSN
	return writeJSON(w, http.StatusOK, entry)
}

// ageMS returns age in milliseconds, rounded up because it is a limit. -1: not known.
func ageMS(age time.Duration) int64 {
	if age < 0 {
		return -1
	}
	return int64((age + time.Millisecond - 1) / time.Millisecond)
}

func parseTimeout(s string) (time.Duration, error) {
	if s == "" {
		return DefaultTimeout, nil
	}
	d, err := time.ParseDuration(s)
	if err != nil || d <= 0 || d > MaxTimeout {
		return 0, fmt.Errorf("%w: timeout %q: want a duration such as 2s, more than 0 and at most %v", errBadRequest, s,
			MaxTimeout)
	}
	return d, nil
}

func parseBool(s string) (bool, error) {
	if s == "" {
		return false, nil
	}
	b, err := strconv.ParseBool(s)
	if err != nil {
		return false, fmt.Errorf("%w: stale %q: want true or false", errBadRequest, s)
	}
	return b, nil
}

func methodNotAllowed(w http.ResponseWriter, allow string) error {
	w.Header().Set("Allow", allow)
	return writeJSON(w, http.StatusMethodNotAllowed,
		api.Error{Message: "method not allowed, want " + allow, Code: api.CodeBadRequest})
}

func writeJSON(w http.ResponseWriter, status int, v any) error {
	body, err := json.Marshal(v)
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_, _ = w.Write(append(body, '\n')) // an error means that the client is gone
	return nil
}

// CodeLogFull is the answer of a database that does not compact its log: the log has
// reached its limit, and nothing was written. The status is 507.
const CodeLogFull api.Code = "log_full"

// writeError sends err with its code. It checks for ErrUnknownOutcome first, because such
// an error often wraps one of the others.
func writeError(w http.ResponseWriter, err error) {
	answer := api.Error{Message: err.Error(), Code: api.CodeInternal}
	status := http.StatusInternalServerError
	notPrimary := (*replog.NotPrimaryError)(nil)
	switch {
	case errors.Is(err, replog.ErrUnknownOutcome):
		status, answer.Code = http.StatusGatewayTimeout, api.CodeUnknownOutcome
	case errors.As(err, &notPrimary):
		status, answer.Code = http.StatusServiceUnavailable, api.CodeNotPrimary
		answer.Primary, answer.Address = notPrimary.Primary, notPrimary.Address
	case errors.Is(err, replog.ErrNoQuorum):
		status, answer.Code = http.StatusServiceUnavailable, api.CodeNoQuorum
	case errors.Is(err, errBadRequest), errors.Is(err, ErrBadKey):
		status, answer.Code = http.StatusBadRequest, api.CodeBadRequest
	case errors.Is(err, ErrNotFound):
		status, answer.Code = http.StatusNotFound, api.CodeNotFound
	case errors.Is(err, ErrTooLarge):
		status, answer.Code = http.StatusRequestEntityTooLarge, api.CodeTooLarge
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		status, answer.Code = http.StatusGatewayTimeout, api.CodeTimeout
	}
	_ = writeJSON(w, status, answer) // an api.Error can always be encoded
}
