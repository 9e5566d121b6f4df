package wal

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/aiondb/aiondb-ha/internal/durable"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// UnusedEpoch is the content of the history file of an epoch in which nothing was promoted.
	UnusedEpoch = "# aiondb-ha: this epoch has no timeline\n"
	// maxUnusedEpochs limits the files that one promotion writes. So many failed elections in a
	// row point to another problem.
	maxUnusedEpochs = 1 << 16
	// maxTimeline is the highest timeline ID of PostgreSQL.
	maxTimeline = 1<<32 - 1
)

// Dir is the pg_wal directory of a server.
type Dir struct {
	Path        string
	SegmentSize uint64
	system      string // the identifier of the database
	Owner       files.Account
}

// Open learns the size of the WAL files of a database, which it keeps for ever, from their headers.
func Open(data string) (Dir, error) {
	w := Dir{Path: filepath.Join(data, "pg_wal")}
	names, err := w.segments()
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return w, err
	}
	for _, name := range names {
		head, err := files.Head(filepath.Join(w.Path, name), longPageHeader)
		if err != nil || binary.NativeEndian.Uint32(head[pageSizeAt:]) != PageSize {
			continue // not used yet, or just recycled
		}
		if size := uint64(binary.NativeEndian.Uint32(head[segmentSizeAt:])); size >= PageSize && size&(size-1) == 0 {
			w.SegmentSize, w.system = size, strconv.FormatUint(binary.NativeEndian.Uint64(head[systemAt:]), 10)
			return w, nil
		}
	}
	return w, fmt.Errorf("%s has no WAL file with pages of %d bytes", w.Path, PageSize)
}

// SystemOfSegment returns the identifier of the database that has written a WAL file. It returns "" unless the file has
// the size and the first page of the segment with a number.
func SystemOfSegment(path string, number uint64) string {
	head, err := files.Head(path, longPageHeader)
	info, missing := os.Stat(path)
	if err != nil || missing != nil {
		return ""
	}
	size := binary.NativeEndian.Uint32(head[segmentSizeAt:])
	if info.Size() != int64(size) || binary.NativeEndian.Uint64(head[pageAddressAt:]) != number*uint64(size) {
		return ""
	}
	return strconv.FormatUint(binary.NativeEndian.Uint64(head[systemAt:]), 10)
}

// segments returns the names of the WAL files, sorted.
func (w Dir) segments() ([]string, error) { return files.Names(w.Path, segmentName.MatchString) }

// timelines returns the timelines that have WAL files, ascending.
func (w Dir) timelines() (found []protocol.Epoch, err error) {
	names, err := w.segments()
	for _, name := range names { // sorted, and the timeline comes first
		t, _ := strconv.ParseUint(name[:8], 16, 32) // it has matched
		found = append(found, protocol.Epoch(t))
	}
	return slices.Compact(found), err
}

func (w Dir) HistoryFile(timeline protocol.Epoch) string {
	return filepath.Join(w.Path, fmt.Sprintf("%08X.history", uint32(timeline)))
}

// Reserve makes PostgreSQL choose epoch for its next timeline. It chooses the ID after the
// last one in an unbroken row of history files. It returns the epochs for which it has added one.
func (w Dir) Reserve(current, epoch protocol.Epoch) (unused []protocol.Epoch, err error) {
	if epoch > maxTimeline {
		return nil, fmt.Errorf("epoch %d: PostgreSQL's timeline IDs end at %d", epoch, uint64(maxTimeline))
	}
	if epoch <= current {
		return nil, fmt.Errorf("the WAL is already on timeline %d, which is not below epoch %d", current, epoch)
	}
	if epoch-current > maxUnusedEpochs {
		return nil, fmt.Errorf("epoch %d is too far after timeline %d: at most %d epochs may be unused", epoch, current,
			maxUnusedEpochs)
	}
	for t := current + 1; t < epoch; t++ {
		// A file of a real timeline stays.
		f, err := w.Owner.Create(w.HistoryFile(t))
		if errors.Is(err, os.ErrExist) {
			continue
		}
		if err != nil {
			return unused, err
		}
		_, err = f.WriteString(UnusedEpoch)
		if err = errors.Join(err, f.Close()); err != nil {
			return unused, err
		}
		unused = append(unused, t)
	}
	return unused, nil
}

// manyUnused is from how many epochs in a row without a timeline a replica writes their history files itself.
const manyUnused = 32

// ReserveUnused writes the files of Reserve for a replica on timeline current that follows a lineage, where that skips
// many epochs, as a recovery does. The WAL receiver would fetch and sync them one by one, with a round trip for each.
// With all, it also writes those of few epochs. It returns the epochs for which it has added one.
func (w Dir) ReserveUnused(current protocol.Epoch, lineage protocol.Lineage, all bool) (
	unused []protocol.Epoch, _ error) {
	for _, s := range lineage {
		if current != 0 && (s.Epoch > current+manyUnused || all && s.Epoch > current+1) {
			added, err := w.Reserve(current, s.Epoch)
			if unused = append(unused, added...); err != nil {
				return unused, err
			}
			if err := durable.Sync(w.Path); err != nil { // PostgreSQL does not find its timeline behind a gap
				return unused, err
			}
		}
		if current != 0 {
			current = max(current, s.Epoch)
		}
	}
	return unused, nil
}

// FormatHistory returns the history file of a timeline with some ancestors, or nil without any. It is what PostgreSQL
// writes at a promotion, apart from the last reason if the timeline is that of an unused epoch.
func FormatHistory(ancestors protocol.Lineage, unused bool) (text []byte) {
	for i, s := range ancestors {
		reason := "no recovery target specified\n"
		if i < len(ancestors)-1 {
			reason += "\n"
		} else if unused {
			reason = strings.TrimPrefix(UnusedEpoch, "# ")
		}
		text = fmt.Appendf(text, "%d\t%s\t%s", uint64(s.Epoch), FormatLSN(s.End), reason)
	}
	return text
}

// IsUnused reports whether a file is one that Reserve has written, or begun before a crash.
func IsUnused(path string) bool {
	text, err := os.ReadFile(path)
	return err == nil && (string(text) == UnusedEpoch || len(text) == 0)
}

// DropReserved removes the files of reserve that are above every real timeline. A replica
// would try to follow them, and not start.
func (w Dir) DropReserved() error {
	names, err := files.List(w.Path, "", ".history")
	if err != nil {
		return err
	}
	for _, name := range slices.Backward(names) {
		if used, err := hasHistory(name); used || err != nil {
			return err
		}
		if err := os.Remove(name); err != nil {
			return err
		}
	}
	return nil
}

// hasHistory reports whether a history file is that of a real timeline. The writer of an empty one has crashed.
func hasHistory(path string) (bool, error) {
	text, err := os.ReadFile(path)
	return len(text) > 0 && string(text) != UnusedEpoch, err
}

// Lineage returns the segments of a log on a timeline, from PostgreSQL's history file.
func (w Dir) Lineage(timeline protocol.Epoch) (protocol.Lineage, error) {
	var l protocol.Lineage
	if timeline > 1 {
		text, err := os.ReadFile(w.HistoryFile(timeline))
		if err != nil {
			return nil, err
		}
		if l, err = parseHistory(string(text)); err != nil {
			return nil, fmt.Errorf("%s: %w", w.HistoryFile(timeline), err)
		}
	}
	l = append(l, protocol.Segment{Epoch: timeline, End: protocol.MaxLSN})
	return l, l.Valid()
}

// parseHistory parses the lines "timeline<TAB>end<TAB>reason" of a history file. A timeline
// without records has no segment.
//
// The ends need not ascend. A restore to a point in time copies the history of the archive's latest timeline, and
// appends its target, which may lie before forks of that history. The last line wins, as it does for PostgreSQL.
func parseHistory(text string) (protocol.Lineage, error) {
	var l protocol.Lineage
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}
		fields := strings.Fields(line)
		if len(fields) < 2 {
			return nil, fmt.Errorf("unexpected line %q", line)
		}
		timeline, err := strconv.ParseUint(fields[0], 10, 32)
		if err != nil {
			return nil, fmt.Errorf("unexpected timeline in %q", line)
		}
		end, err := ParseLSN(fields[1])
		if err != nil {
			return nil, err
		}
		if i := slices.IndexFunc(l, func(s protocol.Segment) bool { return s.End >= end }); i >= 0 {
			l = l[:i+1]
			l[i].End = end
		} else {
			l = append(l, protocol.Segment{Epoch: protocol.Epoch(timeline), End: end})
		}
	}
	return l, nil
}

// ParseLSN parses PostgreSQL's notation, such as 0/1698D58.
func ParseLSN(text string) (protocol.LSN, error) {
	high, low, ok := strings.Cut(text, "/")
	h, err := strconv.ParseUint(high, 16, 32)
	l, err2 := strconv.ParseUint(low, 16, 32)
	if !ok || err != nil || err2 != nil {
		return 0, fmt.Errorf("%q is not a WAL position", text)
	}
	return protocol.LSN(h<<32 | l), nil
}

func FormatLSN(lsn protocol.LSN) string { return fmt.Sprintf("%X/%X", uint64(lsn)>>32, uint32(lsn)) }

var segmentName = regexp.MustCompile(`^[0-9A-F]{24}$`)

// segmentFile returns the name of the file with the byte at lsn, without the timeline.
func (w Dir) segmentFile(lsn protocol.LSN) string {
	n, perID := uint64(lsn)/w.SegmentSize, (1<<32)/w.SegmentSize
	return fmt.Sprintf("%08X%08X", n/perID, n%perID)
}

func (w Dir) segmentStart(lsn protocol.LSN) protocol.LSN {
	return lsn - lsn%protocol.LSN(w.SegmentSize)
}

// File returns the path of the file of a timeline with the byte at lsn.
func (w Dir) File(timeline protocol.Epoch, lsn protocol.LSN) string {
	return filepath.Join(w.Path, fmt.Sprintf("%08X", uint32(timeline))+w.segmentFile(lsn))
}

// TimelinesAfter returns the timelines after t that have a history file with contents,
// ascending.
func (w Dir) TimelinesAfter(t protocol.Epoch) ([]protocol.Epoch, error) {
	names, err := files.Names(w.Path, func(name string) bool { return timelineOfHistory(name) > t })
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	var found []protocol.Epoch
	for _, name := range names {
		if used, err := hasHistory(filepath.Join(w.Path, name)); err != nil {
			return nil, err
		} else if used {
			found = append(found, timelineOfHistory(name))
		}
	}
	return found, nil
}

// timelineOfHistory returns the timeline in the name of a history file, or 0 for any other name.
func timelineOfHistory(name string) protocol.Epoch {
	if digits, is := strings.CutSuffix(name, ".history"); is {
		if id, err := strconv.ParseUint(digits, 16, 32); err == nil {
			return protocol.Epoch(id)
		}
	}
	return 0
}

// remove removes the files of timelines.
func (w Dir) remove(timelines []protocol.Epoch) error {
	for _, t := range timelines {
		names, err := files.List(w.Path, fmt.Sprintf("%08X", uint32(t)), "")
		if err != nil {
			return err
		}
		for _, name := range names {
			if err := os.Remove(name); err != nil {
				return err
			}
		}
	}
	return durable.Sync(w.Path)
}

// LSNOrZero parses a column of the type pg_lsn, which may be NULL.
func LSNOrZero(text string) protocol.LSN {
	lsn, _ := ParseLSN(text)
	return lsn
}

// Has reports whether the file for a position is still in a data directory.
func Has(data string, at protocol.LSN) bool {
	w, err := Open(data)
	if err != nil {
		return false
	}
	names, _ := files.List(w.Path, "", w.segmentFile(at)) // after an error there are none
	return len(names) > 0
}
