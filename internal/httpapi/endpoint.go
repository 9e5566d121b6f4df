package httpapi

import (
	"bytes"
	"context"
	"errors"
	"net/http"
	"regexp"
	"strings"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/overview"
	"github.com/aiondb/aiondb-ha/internal/plan/ops/dry"
)

// maxRecordedBody bounds the part of a body that the journal shows, in bytes.
const maxRecordedBody = 256

var errRevoked = api.Errorf(http.StatusUnauthorized, api.CodeUnauthorized,
	"the token was revoked during the request, which may be partly done")

// endpoint does for a route what all routes have in common.
type endpoint struct {
	route
	service  *service
	accepted []string // names of parameters
	named    string   // see namedPath
}

// ServeHTTP answers a request, also after an error or a panic.
func (e *endpoint) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	defer func() {
		p := recover()
		if p == http.ErrAbortHandler { //nolint:errorlint // a panic value, not a wrapped error
			panic(p) // the server closes the connection, so that the client notices
		}
		if p != nil {
			e.service.fail(w, r, e.service.panicked(r, p))
		}
	}()
	if err := e.admit(w, &request{Request: r, options: options{timeout: api.DefaultTimeout}}); err != nil {
		e.service.fail(w, r, err)
	}
}

// admit responds within the limits of the route, and adds changes to the journal.
func (e *endpoint) admit(w http.ResponseWriter, r *request) error {
	if e.traits&upload == 0 {
		if err := r.receive(w); err != nil {
			return err
		}
	}
	if valid := grantOf(r.Request).valid; valid != nil && e.need != ScopePublic && e.traits&(unlimited|upload) != 0 {
		// The client decides how long such a request lasts, so it must end with its token.
		ctx, cancel := context.WithCancelCause(r.Context())
		defer cancel(nil)
		defer context.AfterFunc(valid, func() { cancel(errRevoked) })()
		r.Request = r.WithContext(ctx)
	}
	if e.traits&unlimited != 0 {
		return e.respond(w, r)
	}
	leave, ok := e.service.inFlight.enter(caller(r.Request))
	if !ok {
		return api.Errorf(http.StatusServiceUnavailable, api.CodeBusy,
			"the limit of %d concurrent requests is reached: try again", MaxInFlight)
	}
	defer leave()
	err := e.respond(w, r)
	if e.need == ScopeAdmin && e.traits&unrecorded == 0 && !dry.Run(r.Context()) {
		e.service.backend.RecordRequest(failover.Operator(r.Context()), describe(r, err))
	}
	return err
}

// respond checks the path, the parameters and the class, calls the handler and writes its answer.
func (e *endpoint) respond(w http.ResponseWriter, r *request) (err error) {
	if e.named != "" {
		prefix, _ := namedPath(r.URL.Path)
		if r.name = r.URL.Path[len(prefix):]; r.name == "" {
			return badRequest("the %s in the path is empty: for a list omit the last /", e.named)
		}
		if err := checkName(e.named, r.name); err != nil {
			return err
		}
	}
	if e.traits&lenient == 0 && r.URL.RawQuery != "" {
		if r.options, err = parseQuery(r.URL.RawQuery, e.accepted...); err != nil {
			return err
		}
	}
	if err := e.checkClass(r); err != nil {
		return err
	}
	if on, err := r.flag(paramDryRun, false); err != nil {
		return err
	} else if on {
		r.Request = r.WithContext(dry.With(r.Context()))
	}
	document, err := e.serve(w, r)
	if errors.Is(err, context.Canceled) && errors.Is(context.Cause(r.Context()), errRevoked) {
		return errRevoked // the client is still there
	}
	if err != nil || document == nil {
		return err
	}
	switch document.(type) {
	case api.Result, api.WriteResults:
		if !e.service.backend.Leads() { // tell the client that writes are faster at another node
			w.Header().Set(api.ForwardedHeader, "true")
		}
	case api.Status, api.Nodes, api.Failovers, overview.Overview:
		return e.service.writeReport(w, document)
	}
	return writeJSON(w, http.StatusOK, document)
}

const settingsPath = "/v1/config/"

// plainName matches the name of a setting up to where a value could begin.
var plainName = regexp.MustCompile(`^[\w./-]{0,200}`)

// describe returns a request and its outcome as the journal shows them.
func describe(r *request, err error) string {
	// More users can read the journal than the settings. An error can quote the value of this setting or of another one,
	// and a mistyped request can have it in the name or the query.
	if name, is := strings.CutPrefix(r.URL.Path, settingsPath); is && err != nil {
		return r.Method + " " + settingsPath + plainName.FindString(name) + ": " + string(classify(err).Code)
	}
	what := r.Method + " " + r.URL.RequestURI()
	if r.Method == http.MethodPut && err != nil && classify(err).Code == api.CodeBadRequest { // it may quote a backup
		return what + ": " + string(api.CodeBadRequest)
	}
	if r.Method != http.MethodPut { // the value of a setting, or a backup
		text := bytes.ToValidUTF8(bytes.TrimSpace(r.body[:min(len(r.body), maxRecordedBody)]), []byte("?"))
		what = strings.TrimSpace(what + " " + string(text))
	}
	if err != nil {
		what += ": " + classify(err).Message
	}
	return what
}
