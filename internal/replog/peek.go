package replog

import (
	"fmt"
	"io"

	"github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Peek loads the records of the log in dir that follow a position, committed or not, and returns the position of the
// last one. It takes no lock and changes nothing. It can fail because a running DB removes records meanwhile.
func Peek(dir string, after protocol.Position) (_ Reader, end protocol.Position, _ error) {
	var records []Record
	end = after
	for l, err := range jsonlstore.Cat(dir, jsonlstore.WithMaxEntrySize(MaxChangeBytes)) {
		if err != nil {
			return nil, end, err
		}
		r := Record{epoch: protocol.Epoch(l.Term), lsn: protocol.LSN(l.Index), change: l.Data}
		if r.lsn <= after.LSN {
			continue
		}
		if err := r.follows(end); err != nil {
			return nil, end, fmt.Errorf("read the log in %s: %w", dir, err)
		}
		records, end = append(records, r), r.Position()
	}
	return func(lsn protocol.LSN) (Record, error) {
		if lsn <= after.LSN || lsn > end.LSN {
			return Record{}, fmt.Errorf("lsn %d is not in the log: %w", lsn, io.EOF)
		}
		return records[lsn-after.LSN-1], nil
	}, end, nil
}
