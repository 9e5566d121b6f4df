package engines

import (
	"errors"
	"fmt"
	"io/fs"
)

// Scope says where a fault keeps a node from working.
type Scope int

// The scopes.
const (
	// Everywhere means on every machine and for every user.
	Everywhere Scope = iota
	// ThisMachine means for every user of this machine.
	ThisMachine
	// ThisUser means for the user of this process, on this machine.
	ThisUser
	// Perhaps means that the fault depends on how or when the node is started.
	Perhaps
)

// Finding is a fault that a start of the node would meet.
type Finding struct {
	Scope Scope
	Key   string // of the setting, or ""
	Err   error
}

// Findings collects the faults of a check.
type Findings []Finding

// Add records err, unless it is nil, under the key of a setting, which may be "". A denied permission says nothing
// about other users, so it narrows the scope to ThisUser.
func (f *Findings) Add(scope Scope, key string, err error) {
	if err == nil {
		return
	}
	if errors.Is(err, fs.ErrPermission) {
		scope = max(scope, ThisUser)
	}
	if key != "" {
		err = fmt.Errorf("%s: %w", key, err)
	}
	*f = append(*f, Finding{scope, key, err})
}
