package boltstore

import (
	"fmt"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"
)

// TimeFormat is how an entry holds its AppendedAt. The versions of go-msgpack disagree on that, and a
// program cannot read an entry with a time that its version does not know.
type TimeFormat string

// The formats.
const (
	// OldTimes are read by go-msgpack v0.5 and v2. raft-boltdb writes them by default.
	OldTimes TimeFormat = "old"
	// NewTimes are read by go-msgpack v1.1.5, which rqlite uses, and v2.
	NewTimes TimeFormat = "new"
	// PortableTimes are in a field that only this package knows. Every version reads the entries, with a
	// zero AppendedAt. Raft uses that time only for a metric.
	PortableTimes TimeFormat = "portable"
)

// Validate returns an error unless f is one of the formats.
func (f TimeFormat) Validate() error {
	if f != OldTimes && f != NewTimes && f != PortableTimes {
		return fmt.Errorf("there is no time format %q: want %s, %s or %s", f, OldTimes, NewTimes, PortableTimes)
	}
	return nil
}

// portableEntry is an entry with room for PortableTimes.
type portableEntry struct {
	raft.Log
	PortableTime []byte // from time.Time.MarshalBinary
}

// encode returns an entry as the bucket holds it.
func (s *Store) encode(l *raft.Log) (value []byte, err error) {
	var entry any = l
	if s.times == PortableTimes {
		p := portableEntry{Log: *l}
		if p.PortableTime, err = l.AppendedAt.MarshalBinary(); err != nil {
			return nil, err
		}
		p.AppendedAt = time.Time{} // written as nil, which every version reads
		entry = &p
	}
	err = codec.NewEncoderBytes(&value, &s.write).Encode(entry)
	return value, err
}

// Times returns the format of the last entry, or "" if there is none or it has no field for a time.
func (s *Store) Times() (format TimeFormat, err error) {
	const maxNewBytes = 12 // an old time has 15 or 16
	err = s.view(func(tx *bbolt.Tx) error {
		_, value := tx.Bucket(logsBucket()).Cursor().Last()
		if value == nil {
			return nil
		}
		var fields map[string]any
		if err := codec.NewDecoderBytes(value, &s.read).Decode(&fields); err != nil {
			return damaged(s.path, "the last entry: "+err.Error())
		}
		at, hasTime := fields["AppendedAt"]
		raw, _ := at.([]byte)
		switch {
		case fields["PortableTime"] != nil:
			format = PortableTimes
		case len(raw) > maxNewBytes:
			format = OldTimes
		case hasTime:
			format = NewTimes
		}
		return nil
	})
	return format, err
}
