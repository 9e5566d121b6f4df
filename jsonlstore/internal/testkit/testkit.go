// Package testkit has the helpers that the tests of several packages of the store share.
package testkit

import (
	"bytes"
	"errors"
	"regexp"
	"testing"
)

// Sequential skips a test that uses one goroutine if the race detector is on. It would find
// nothing, and makes such tests ten times slower.
func Sequential(t *testing.T) {
	t.Helper()
	if RaceEnabled {
		t.Skip("uses one goroutine: run it without the race detector")
	}
}

// ForeignCommand is a function for WithForeignCommands that accepts the names of AionDB's commands.
func ForeignCommand(command []byte) ([]byte, error) {
	if commandForm.Match(command) {
		return bytes.Clone(command), nil
	}
	return nil, errors.New("unknown command")
}

var commandForm = regexp.MustCompile(`^{?"(Noop|AddNode|RemoveNode|AssignShard|TransferShard|UpdateConfig|KvWrite)"`)
