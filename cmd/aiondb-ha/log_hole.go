package main

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/migrate"
)

// adviseOnHole adds the value for --from-index to the error about a hole in source.
func adviseOnHole(hole error, source migrate.Location) error {
	index, err := afterLastHole(source)
	if err != nil {
		return fmt.Errorf("%w: give --from-index", hole)
	}
	return fmt.Errorf("%w: give --from-index %d, which needs a snapshot at index %d or later", hole, index, index-1)
}

// afterLastHole returns the index from which the log is contiguous.
func afterLastHole(source migrate.Location) (index uint64, err error) {
	src, err := source.Kind.OpenSource(source.Path)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, src.Close()) }()
	for index, err = src.LastIndex(); err == nil && index > 0; index-- {
		if err = src.GetLog(index, new(raft.Log)); errors.Is(err, raft.ErrLogNotFound) {
			return index + 1, nil
		}
	}
	return 1, err
}
