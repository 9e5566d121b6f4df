package statedir

import "fmt"

// orReplace ends the advice for a state directory that has lost data.
const orReplace = "or, while a majority of the nodes runs, move the directory away, start this node and run " +
	"`aiondb-ha node replace ID`"

// checkLogStart rejects a gap between the newest snapshot and the log, at which hashicorp/raft panics. The
// log store cannot tell that from a deleted prefix.
func (f *Files) checkLogStart() error {
	first, err := f.Log.FirstIndex()
	if err != nil || first <= 1 {
		return err
	}
	list, err := f.Snapshots.List()
	if err != nil {
		return fmt.Errorf("list the snapshots in %s: %w", f.dir, err)
	}
	next := uint64(1)
	if len(list) > 0 {
		next = list[0].Index + 1
	}
	if first > next {
		return fmt.Errorf("%s: the entries %d to %d are neither in the Raft log nor in a snapshot: restore the "+
			"missing lines or snapshot, %s", f.dir, next, first-1, orReplace)
	}
	return nil
}
