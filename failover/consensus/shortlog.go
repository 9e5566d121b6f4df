package consensus

import "errors"

var errShortLog = errors.New("the log of the candidate ends before an entry that is committed")

// checkLog returns an error if a log that ends at last must not lead. Raft ensures that by itself only as long as
// no voter has lost entries that it had stored.
func (t *Transport) checkLog(last uint64) error {
	if t.knownCommit != nil && last < t.knownCommit() {
		return errShortLog
	}
	return nil
}
