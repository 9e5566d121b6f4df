package aiondb

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
	"github.com/aiondb/aiondb-ha/internal/durable"
)

const (
	// failureName is the file in Config.Dir that says why the node last failed as primary. It is a file because a linked
	// server restarts its process after a failure.
	failureName = "last-failure.json"

	// failureShown is how long status explains a failure that the failover has cured, such as a crash of the server.
	failureShown = 10 * time.Minute
	// logFailureShown is that time for a log that the node could not read. It will happen again unless somebody acts.
	logFailureShown = 24 * time.Hour
)

// salvageAdvice is the same on all nodes, so that status shows it once.
const salvageAdvice = "if no server starts on any node and the cause is the data, save the readable rows on the last " +
	"primary with `aiondb-ha backup DATA_DIR COPY --force --salvage`, and restore that copy into a new cluster"

// failure is the content of the file failureName.
type failure struct {
	Warning string    `json:"warning"`
	Until   time.Time `json:"until"`
}

// noteFailure records why a tenure has failed. If the note is lost, the node's log still has the cause.
func (t *tenure) noteFailure(cause error, now time.Time) {
	path, shown, remedy := filepath.Join(t.db.cfg.Dir, failureName), logFailureShown, ""
	switch {
	case errors.Is(cause, format.ErrVersion):
		remedy = ". That write was not acknowledged, and each one like it causes a failover: upgrade aiondb-ha, or go " +
			"back to the former AionDB"
	case errors.Is(cause, format.ErrDamaged):
		remedy = ". Check the disk of this node"
	case !t.serving.Load(): // DB.startFailure has it for as long as it holds
		return
	default:
		shown = failureShown
	}
	f := failure{Until: now.Add(shown)}
	if t.db.failureWarning(f.Until) != "" { // a more important one
		return
	}
	f.Warning = fmt.Sprintf("it stepped down as primary of epoch %d at %s: %.500s%s. To dismiss this warning, remove %s",
		t.Epoch, now.UTC().Format(time.RFC3339), cause, remedy, path)
	text, _ := json.Marshal(f) // cannot fail before the year 10000
	_ = os.WriteFile(path, text, 0o600)
}

// failureWarning returns what status should say at some time about the last failure, or "".
func (db *DB) failureWarning(at time.Time) string {
	var f failure
	if durable.ReadJSON(filepath.Join(db.cfg.Dir, failureName), &f) != nil || at.After(f.Until) {
		return ""
	}
	return f.Warning
}
