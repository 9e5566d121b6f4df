package aiondb

import (
	"errors"
	"fmt"

	"github.com/aiondb/aiondb-ha/aiondb/internal/mirror"
)

// salvage returns the Rescue with the most rows for which try succeeds. That was its last call of try.
//
// It leaves all suspects out, and takes them back in parts. A part with which no server starts is halved.
func salvage(try func(*mirror.Rescue) error) (*mirror.Rescue, error) {
	r := &mirror.Rescue{Without: map[mirror.RowID]bool{}}
	if err := try(r); !errors.Is(err, ErrCheckFailed) {
		return r, err
	}
	leaveOut := func(rows []mirror.RowID, out bool) {
		for _, row := range rows {
			r.Without[row] = out
		}
	}
	suspects := r.Suspects
	leaveOut(suspects, true)
	if err := try(r); err != nil {
		return nil, fmt.Errorf("also without the rows that were written since the last checkpoint: %w", err)
	}
	for failed := [][]mirror.RowID{suspects}; len(failed) > 0; failed = failed[1:] {
		part := failed[0]
		if len(part) < 2 {
			continue
		}
		for _, half := range [][]mirror.RowID{part[:len(part)/2], part[len(part)/2:]} {
			leaveOut(half, false)
			if err := try(r); errors.Is(err, ErrCheckFailed) {
				leaveOut(half, true)
				failed = append(failed, half)
			} else if err != nil {
				return nil, err
			}
		}
	}
	return r, try(r)
}
