package demodb

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"

	"github.com/aiondb/aiondb-ha/internal/replog"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// maxDumpBytes is the approximate size of a page of a dump. A page has at least one
	// line.
	maxDumpBytes = 4 << 20

	// HeaderNext is the LSN at which the next page begins.
	HeaderNext = "Aiondb-Ha-Next-Lsn"
	// HeaderCommit is the highest LSN known to be committed.
	HeaderCommit = "Aiondb-Ha-Commit-Lsn"
	// HeaderAge is the maximum age of a stale answer, in ms; -1 if unknown.
	HeaderAge = "Aiondb-Ha-Age-Ms"
)

// lineJSON is one record of a dump.
type lineJSON struct {
	LSN   protocol.LSN   `json:"lsn"`
	Epoch protocol.Epoch `json:"epoch"`
	Key   string         `json:"key"`
	valueJSON
	Deleted bool `json:"deleted,omitempty"`
}

func (v *version) line() lineJSON {
	l := lineJSON{LSN: v.LSN, Epoch: v.Epoch, Key: v.key, Deleted: v.deleted}
	if !v.deleted {
		l.valueJSON = newValueJSON(v.Value)
	}
	return l
}

// serveDump answers with the puts and deletes of the committed log from an LSN on, oldest
// first, one JSON object a line. Clients can compare them with their own record:
//
//	{"lsn":17,"epoch":3,"key":"k","value":"v"}
//	{"lsn":18,"epoch":3,"key":"k","deleted":true}
//
// There are no lines for begin records, so the LSNs have gaps. An answer is one page. The
// next one begins at HeaderNext. An empty page means that the client has everything. Of the
// compacted part of the log, a dump has the last line of each key.
func (db *DB) serveDump(ctx context.Context, w answer, fromText string, stale bool) error {
	from := uint64(1)
	if fromText != "" {
		var err error
		if from, err = strconv.ParseUint(fromText, 10, 64); err != nil || from == 0 {
			return fmt.Errorf("%w: from %q: want an LSN of at least 1", errBadRequest, fromText)
		}
	}
	var p page
	look := func() (err error) {
		p, err = db.dump(ctx, protocol.LSN(from))
		return err
	}
	if stale {
		age, err := db.Age()
		if err != nil {
			return err
		}
		w.Header().Set(HeaderAge, strconv.FormatInt(ageMS(age), 10))
		if err := look(); err != nil {
			return err
		}
	} else {
		until, err := db.Current(ctx, look)
		if err != nil {
			return err
		}
		w.validUntil(until)
	}
	w.Header().Set("Content-Type", "application/x-ndjson")
	w.Header().Set(HeaderNext, strconv.FormatUint(uint64(p.next), 10))
	w.Header().Set(HeaderCommit, strconv.FormatUint(uint64(p.commit), 10))
	w.WriteHeader(http.StatusOK)
	_, _ = w.Write(p.lines) // an error means that the client is gone
	return nil
}

// page is a part of a dump.
type page struct {
	lines  []byte
	next   protocol.LSN
	commit protocol.LSN
}

// dump reads a page of the committed log. It has no lines at the end of the log.
func (db *DB) dump(ctx context.Context, from protocol.LSN) (page, error) {
	p := page{next: from, commit: protocol.MaxLSN}
	var out bytes.Buffer
	lines := json.NewEncoder(&out)
	for p.next <= p.commit && out.Len() < maxDumpBytes {
		versions, next, commit, err := db.changes(p.next)
		if err = cmp.Or(err, context.Cause(ctx)); err != nil {
			return page{}, err
		}
		p.next, p.commit = next, commit
		for _, v := range versions {
			if out.Len() >= maxDumpBytes {
				p.next = v.LSN
				break
			}
			if err := lines.Encode(v.line()); err != nil {
				return page{}, err
			}
		}
	}
	p.lines = out.Bytes()
	return p, nil
}

// changes returns some committed changes from an LSN on, the LSN after them, and the commit LSN.
func (db *DB) changes(from protocol.LSN) (versions []*version, next, commit protocol.LSN, err error) {
	records, commit, err := db.Committed(from)
	if errors.Is(err, replog.ErrCompacted) {
		versions, next = db.state.savedFrom(from)
		return versions, next, commit, nil
	}
	for _, r := range records {
		if v, err := versionOf(r); err != nil {
			return nil, 0, 0, err
		} else if v != nil {
			versions = append(versions, v)
		}
	}
	return versions, from + protocol.LSN(len(records)), commit, err
}
