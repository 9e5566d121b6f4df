package replog

import (
	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/logstore"
)

// Storage holds the log and the identity of a DB in place of the files in Config.Dir. The simulator uses it. Such a
// DB cannot Discard its data.
type Storage interface {
	// OpenLog returns the log, which the DB closes.
	OpenLog() (logstore.Store, error)
	// TryRoom returns an error if the log cannot grow.
	TryRoom() error
	// ReadIdentity returns "" for a database that has none.
	ReadIdentity() (string, error)
	// WriteIdentity returns when the identity is durable.
	WriteIdentity(id string) error
}

// diskOf returns the functions that use s, or the real files if s is nil.
func diskOf(s Storage) *disk {
	if s == nil {
		return &realDisk
	}
	return &disk{
		open:    func(string, hclog.Logger) (logstore.Store, error) { return s.OpenLog() },
		tryRoom: func(string) error { return s.TryRoom() },
	}
}

func (c Config) readIdentity() (string, error) {
	if c.Storage != nil {
		return c.Storage.ReadIdentity()
	}
	return readIdentity(c.Dir)
}

func (c Config) writeIdentity(id string) error {
	if c.Storage != nil {
		return c.Storage.WriteIdentity(id)
	}
	return WriteIdentity(c.Dir, id)
}
