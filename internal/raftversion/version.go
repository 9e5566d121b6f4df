// Package raftversion tells whether a program was built with a tested version of hashicorp/raft. The go.mod of
// an embedder can choose another one, for which the assumptions in docs/design/raft.md may not hold.
package raftversion

import (
	"fmt"
	"runtime/debug"
	"strings"
	"sync"
)

const (
	module = "github.com/hashicorp/raft"
	tested = "v1.8.0"
)

// Warning returns a warning if this program has an untested version, otherwise "".
var Warning = sync.OnceValue(func() string {
	info, known := debug.ReadBuildInfo()
	if !known {
		return ""
	}
	return warning(info.Deps)
})

// warning returns "" if deps do not list the module, because some build systems record no versions.
func warning(deps []*debug.Module) string {
	for _, m := range deps {
		if m.Path != module {
			continue
		}
		if m.Replace != nil {
			m = m.Replace
		}
		if m.Path != module || m.Version != tested {
			return fmt.Sprintf("this node was built with %s, but its safety was tested only with hashicorp/raft %s: "+
				"build it with that version (docs/design/raft.md)", strings.TrimSpace(m.Path+" "+m.Version), tested)
		}
	}
	return ""
}
