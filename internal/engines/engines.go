// Package engines is the table of the databases that a node can run. The commands serve, recover, demo
// and torture take what they know about an engine from its row.
package engines

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"

	ha "github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/aiondb"
	"github.com/aiondb/aiondb-ha/internal/settings"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Engine is a row of the table.
type Engine struct {
	Name settings.Engine
	// Dir is the directory of the database in the data directory of a node.
	Dir string
	// Server names the SQL server that runs beside the node; "" if the node serves the data over HTTP.
	Server string
	// PIDFile is the file, in Dir, whose first line has the process ID of that server. The server's
	// working directory is the directory of that file.
	PIDFile string
	// OtherUser means that the server runs as another user if the node runs as root.
	OtherUser bool
	// Heavy means that even an empty database takes seconds and much disk space to create and to copy.
	Heavy bool
	// Forks means that the server has a process for each client, so the node needs a higher priority.
	Forks bool
	// Cold means that only the primary answers queries.
	Cold bool

	// Stress has the variables that make rare work of the engine frequent, for a torture.
	Stress []string

	// Installed returns an error if a program of the engine is missing from its default place.
	Installed func() error
	// Check reports the faults of settings that only the engine knows. It changes nothing, and may be nil.
	Check func(n Node, dir string) error
	// Inspect reports what else would keep the database from working, on this machine or for this user. It leaves
	// nothing on disk, works beside a running node, and may be nil.
	Inspect func(ctx context.Context, n Node, dir string) Findings
	// Open opens the database in dir. It calls Node.Prepare once, after its own checks.
	Open func(ctx context.Context, n Node, dir string) (Opened, error)
	// End returns the position of the stopped database in dir, or fs.ErrNotExist if it has no data.
	End func(ctx context.Context, dir string) (protocol.Position, error)
}

// Node is what an engine gets from the node that opens it.
type Node struct {
	Settings settings.Settings
	// Config is complete except for what the engine sets, such as DatabaseAddr.
	Config  ha.Config
	Environ []string
	// Prepare opens the port and the state of the node. The node closes them.
	Prepare func(context.Context, ha.Config) (*ha.Prepared, error)
}

// Database is the database of a node.
type Database interface {
	ha.Database
	io.Closer
}

// Opened is an open database.
type Opened struct {
	DB Database
	// Addr is the address at which it listens.
	Addr string
	// Handler serves its data over HTTP; nil for an SQL server.
	Handler http.Handler
}

// All returns the table.
func All() []Engine { return []Engine{Demo, Postgres, AionDB} }

// Named returns the engine with a name.
func Named(name settings.Engine) (Engine, error) {
	for _, e := range All() {
		if e.Name == name {
			return e, nil
		}
	}
	return Engine{}, fmt.Errorf("there is no engine %q: choose %s", name, Names())
}

// Names lists the names of all engines for a sentence.
func Names() string {
	var names []string
	for _, e := range All() {
		names = append(names, string(e.Name))
	}
	last := len(names) - 1
	return strings.Join(names[:last], ", ") + " or " + names[last]
}

// In returns the engines that have files in the data directory of a node.
func In(dataDir string) []Engine {
	if aiondb.HasDatabase(dataDir) { // of a lone server, whose directory wal is not the demo's
		return []Engine{AionDB}
	}
	return slices.DeleteFunc(All(), func(e Engine) bool { return !hasFiles(filepath.Join(dataDir, e.Dir)) })
}

// End returns where the log of the stopped database in a data directory ends; nil if no engine has data
// there.
func End(ctx context.Context, dataDir string) (*protocol.Position, error) {
	for _, e := range In(dataDir) {
		if end, err := e.End(ctx, filepath.Join(dataDir, e.Dir)); !errors.Is(err, fs.ErrNotExist) {
			return &end, err
		}
	}
	return nil, nil
}

func hasFiles(dir string) bool {
	entries, err := os.ReadDir(dir)
	return err == nil && len(entries) > 0
}

// Getenv returns a variable of an environment. Of two entries for one name, the later one counts.
func Getenv(environ []string, name string) string {
	for _, entry := range slices.Backward(environ) {
		if value, ok := strings.CutPrefix(entry, name+"="); ok {
			return value
		}
	}
	return ""
}
