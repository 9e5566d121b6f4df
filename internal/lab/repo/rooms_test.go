package repo

import (
	"path"
	"slices"
	"strings"
	"testing"
)

// rooms lists the packages in postgres/internal from the lowest to the highest. Each may import only those before it.
// A row in layers allows less.
var rooms = []string{"files", "decide", "wal", "stream", "process", "role", "session", "conf", "data", "health",
	"replica", "primary"}

// belowRoom returns what a package in postgres/internal may import. One that is not in rooms may import no room.
func belowRoom(pkg string) (allowed []string, isRoom bool) {
	name, isRoom := strings.CutPrefix(pkg, "postgres/internal/")
	allowed = []string{"protocol", "failover", "internal/pgwire", "internal/durable", "github.com/hashicorp/go-hclog",
		"golang.org/x/sys/unix"}
	for _, room := range rooms[:max(slices.Index(rooms, name), 0)] {
		allowed = append(allowed, "postgres/internal/"+room)
	}
	return allowed, isRoom
}

func TestLayoutListsEveryRoom(t *testing.T) {
	layout := readFile(t, "docs/adr/0001-layout.md")
	for _, p := range list(t, "./postgres/internal/...") {
		if name := path.Base(p.ImportPath); !slices.Contains(rooms, name) || !strings.Contains(layout, "| `"+name+"` |") {
			t.Errorf("%s needs a place in rooms, and a row in docs/adr/0001-layout.md", p.ImportPath)
		}
	}
}
