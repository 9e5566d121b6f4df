package httpapi

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/fsm"
)

// request is an HTTP request with what its endpoint has read and checked.
type request struct {
	*http.Request
	options
	name string // of the key or the setting in the path
	body []byte
}

// options has the parameters of the query string.
type options struct {
	query       url.Values
	timeout     time.Duration
	consistency fsm.Consistency
}

// parseQuery reads a query string. It rejects parameters that are not in params:
// without ?stale, a misspelt ?stael would change the meaning of the answer.
func parseQuery(text string, params ...string) (options, error) {
	query, err := url.ParseQuery(text)
	if err != nil {
		return options{}, badRequest("invalid query string: %v", err)
	}
	for name, values := range query {
		if name != "timeout" && !slices.Contains(params, name) {
			return options{}, badRequest("unknown parameter %q: want %s", name,
				strings.Join(append(slices.Clip(params), "timeout"), ", "))
		}
		if len(values) > 1 && name != paramKey {
			return options{}, badRequest("parameter %q occurs %d times: give it once", name, len(values))
		}
	}
	req := options{query: query, timeout: api.DefaultTimeout}
	if text := query.Get("timeout"); text != "" {
		d, err := time.ParseDuration(text)
		if err != nil || d <= 0 || d > api.MaxTimeout {
			return options{}, badRequest("timeout %q: want a duration such as 500ms or 2s, at most %s", text, api.MaxTimeout)
		}
		req.timeout = d
	}
	stale, err := req.flag("stale", false)
	if err != nil {
		return options{}, err
	}
	if stale {
		req.consistency = fsm.Stale
	}
	return req, nil
}

// flag returns a boolean parameter. ?name without a value means true.
func (q options) flag(name string, byDefault bool) (bool, error) {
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

// decode decodes the body into target. Unknown fields are an error. An empty body
// leaves target unchanged.
func (r *request) decode(target any) error {
	if len(bytes.TrimSpace(r.body)) == 0 {
		return nil
	}
	dec := json.NewDecoder(bytes.NewReader(r.body))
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
func (r *request) receive(w http.ResponseWriter) (err error) {
	if r.Body == nil || r.Body == http.NoBody {
		return nil
	}
	limit := int64(api.MaxRequestLen)
	if r.Method == http.MethodPut {
		limit = api.MaxValueLen
	}
	if r.ContentLength > limit { // reject it before the client sends it
		return &http.MaxBytesError{Limit: limit}
	}
	r.body, err = io.ReadAll(http.MaxBytesReader(w, r.Body, limit))
	if err != nil && !errors.As(err, new(*http.MaxBytesError)) {
		return badRequest("reading the request body: %v", err)
	}
	return err
}
