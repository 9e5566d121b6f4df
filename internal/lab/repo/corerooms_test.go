package repo

import (
	"path"
	"slices"
	"strings"
	"testing"
)

// maxCoreFiles bounds the files of internal/core without its tests. It has the wiring and the owners of decisions.
const maxCoreFiles = 40

// coreRooms has the packages in internal/core, with the other rooms that each may import.
var coreRooms = map[string][]string{
	"upkeep":    {},
	"readers":   {},
	"disk":      {"upkeep"},
	"directory": {"upkeep"},
	"metadata":  {"directory"},
	"peers":     {"upkeep", "directory"},
	"ledger":    {"directory", "metadata", "peers"},
	"remains":   {"directory", "metadata", "peers"},
	"route":     {"upkeep", "metadata", "peers"},
}

// belowCoreRoom returns what a package in internal/core may import.
func belowCoreRoom(pkg string) (allowed []string, isRoom bool) {
	name, isRoom := strings.CutPrefix(pkg, "internal/core/")
	allowed = slices.DeleteFunc(slices.Clone(layers["internal/core"]), func(p string) bool { return matches(p, pkg) })
	for _, room := range coreRooms[name] {
		allowed = append(allowed, "internal/core/"+room)
	}
	return allowed, isRoom
}

func TestCoreStaysSplit(t *testing.T) {
	overview := readFile(t, "internal/core/doc.go")
	for _, p := range list(t, "./internal/core/...") {
		switch name := path.Base(p.ImportPath); {
		case name == "core" && len(p.GoFiles) > maxCoreFiles:
			t.Errorf("internal/core has %d files, at most %d are allowed: give a job its room", len(p.GoFiles), maxCoreFiles)
		case name != "core" && (coreRooms[name] == nil || !strings.Contains(overview, "//\t"+name+" ")):
			t.Errorf("%s needs a row in coreRooms, and one in internal/core/doc.go", p.ImportPath)
		}
	}
}
