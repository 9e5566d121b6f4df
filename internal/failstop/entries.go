package failstop

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"
)

// errUnusable is wrapped by the errors for a log at which Raft would panic, although the store can read it.
var errUnusable = errors.New("Raft cannot use its log")

// CheckEntries returns an error if Raft would panic at one of the entries.
func CheckEntries(entries ...*raft.Log) error {
	for _, entry := range entries {
		switch {
		case entry == nil:
			return errors.New("an entry is missing")
		case entry.Type > raft.LogConfiguration:
			return fmt.Errorf("entry %d has the unknown type %d", entry.Index, entry.Type)
		case entry.Type == raft.LogConfiguration:
			if _, err := DecodeConfiguration(entry.Data); err != nil {
				return fmt.Errorf("entry %d: %w", entry.Index, err)
			}
		}
	}
	return nil
}

// DecodeConfiguration is raft.DecodeConfiguration with an error in place of its panic.
func DecodeConfiguration(data []byte) (c raft.Configuration, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%v", p)
		}
	}()
	return raft.DecodeConfiguration(data), nil
}
