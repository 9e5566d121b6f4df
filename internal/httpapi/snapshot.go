package httpapi

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/textinput"
)

// snapshotTimeout limits the transfer of a snapshot. It replaces the limits of other requests.
const snapshotTimeout = time.Hour

// snapshotSave answers with the replicated state in the form of fsm.State.WriteSnapshot.
func (s *service) snapshotSave(w http.ResponseWriter, r *request) error {
	var view *fsm.State
	if _, err := s.readFor(r, func(state *fsm.State) { view = state.Clone() }); err != nil {
		return err
	}
	// A backup without the settings of the database would look complete, so it is refused.
	if slices.ContainsFunc(view.Settings(), func(s fsm.Setting) bool { return ofDatabase(s.Key) }) {
		if err := requireOwner(r.Request, ScopeRead); err != nil {
			return err
		}
	}
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(snapshotTimeout))
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	if err := view.WriteSnapshot(w); err != nil {
		panic(http.ErrAbortHandler) // the status was sent; the client finds no end of the snapshot
	}
	return nil
}

// snapshotRestore gives the replicated state the contents of the snapshot in the body.
func (s *service) snapshotRestore(w http.ResponseWriter, r *request) error {
	options, err := parseRestore(r)
	if err != nil {
		return err
	}
	control, limit := http.NewResponseController(w), time.Now().Add(snapshotTimeout)
	_, _ = control.SetReadDeadline(limit), control.SetWriteDeadline(limit)
	state, err := fsm.ReadSnapshot(textinput.NewReader(r.Body))
	switch {
	case errors.Is(err, fsm.ErrBadSnapshot), errors.Is(err, fsm.ErrSnapshotVersion):
		return badRequest("%v", err)
	case err != nil:
		return badRequest("reading the request body: %v", err)
	}
	ctx, cancel := context.WithDeadline(r.Context(), limit)
	defer cancel()
	var progress api.RestoreProgress
	line := func() { // a client that has gone ends ctx
		_, _ = json.NewEncoder(w).Encode(progress), control.Flush()
	}
	options.Progress = func(changed int, notes []string) {
		progress.Changed, progress.Notes = changed, notes
		if progress.Running = r.Header.Get("Accept") == api.ProgressType; progress.Running {
			w.Header().Set("Content-Type", api.ProgressType)
			line()
		}
	}
	progress.Changed, err = s.backend.RestoreWith(ctx, state, options)
	switch {
	case !progress.Running && err != nil:
		return err
	case !progress.Running:
		return writeJSON(w, http.StatusOK, progress)
	case err != nil:
		progress.Failure, err = classify(err), answeredError{err}
	}
	progress.Running = false
	line()
	return err
}

func parseRestore(r *request) (o fsm.RestoreOptions, err error) {
	if r.query.Has("move_shards") {
		if o.MoveShards, err = api.ParseShardMoves(r.query.Get("move_shards")); err != nil {
			return o, badRequest("parameter move_shards: %v", err)
		}
	}
	o.Patience = r.timeout
	o.Partial, err = r.flag("partial", false)
	return o, err
}
