package logstore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/hashicorp/raft"
)

// DefaultCopyBatchBytes is the default of CopyOptions.BatchBytes. With this size,
// the syncs to disk take a negligible part of the time.
const DefaultCopyBatchBytes = 1 << 20

// maxCopyBatchEntries limits a batch of small entries.
const maxCopyBatchEntries = 1 << 14

// Sentinel errors of Copy and Compare.
var (
	// ErrHole is wrapped by *HoleError.
	ErrHole = errors.New("the source has a gap")

	// ErrDiffers is wrapped by *DifferenceError.
	ErrDiffers = errors.New("the stores differ")
)

// HoleError reports a missing entry in the middle of a source. It can occur in
// stores that do not check contiguity. It wraps ErrHole.
type HoleError struct {
	Missing uint64 // the first missing index
	Next    uint64 // the next existing index; 0: unknown
}

func (e *HoleError) Error() string {
	return fmt.Sprintf("%v: entry %d is missing. Raft cannot use the entries before it; "+
		"if the newest snapshot covers it, copy from a later index", ErrHole, e.Missing)
}

// Unwrap returns ErrHole.
func (e *HoleError) Unwrap() error { return ErrHole }

// DifferenceError reports the first difference between a copy and its source. It
// wraps ErrDiffers.
type DifferenceError struct {
	Index  uint64 // index of the entry; 0: not in an entry
	Key    []byte // the stable key; nil: not in a stable value
	Reason string
}

func (e *DifferenceError) Error() string {
	switch {
	case e.Index > 0:
		return fmt.Sprintf("%v: log entry %d: %s", ErrDiffers, e.Index, e.Reason)
	case e.Key != nil:
		return fmt.Sprintf("%v: stable value %q: %s", ErrDiffers, e.Key, e.Reason)
	}
	return fmt.Sprintf("%v: %s", ErrDiffers, e.Reason)
}

// Unwrap returns ErrDiffers.
func (e *DifferenceError) Unwrap() error { return ErrDiffers }

// CopyOptions configure Copy and Compare. The zero value copies everything with the
// defaults.
type CopyOptions struct {
	// From skips the entries before this index; 0 skips none.
	From uint64

	// BatchBytes is how much payload is stored at a time; 0 means
	// DefaultCopyBatchBytes.
	BatchBytes int

	// Progress, if not nil, is called after every batch, in the caller's goroutine.
	Progress func(CopyProgress)
}

// CopyProgress is the progress of a copy or a comparison.
type CopyProgress struct {
	Done, Total uint64 // entries
	Bytes       int64  // payload and extensions processed by this call
}

// CopyReport is the result of Copy or Compare.
type CopyReport struct {
	First, Last uint64 // entries in the copy; 0, 0: none
	Resumed     uint64 // entries that an earlier, interrupted call had copied
	Bytes       int64  // payload and extensions copied by this call
	Keys        int    // number of stable values
}

// Copy copies every entry and every stable value of src to dst. dst is either empty
// or contains the result of an interrupted Copy of the same source, which Copy then
// resumes. For any other content it returns an error that wraps ErrDiffers.
//
// The stable values are written last, CurrentTerm before the vote: if dst has a
// term, it has all entries. The copy is complete only when Copy has returned nil;
// Compare verifies it. Raft must not use either store meanwhile. If the source has
// a gap, Copy returns a *HoleError.
//
// The commit index is not copied: other projects' stores have none, and Raft learns
// it again from the leader.
func Copy(ctx context.Context, dst Store, src Source, o CopyOptions) (CopyReport, error) {
	p, err := prepare(ctx, src, o)
	if err != nil {
		return CopyReport{}, err
	}
	report := CopyReport{First: p.first, Last: p.last}
	next, err := resume(dst, src, p)
	if err == nil {
		err = checkTerm(dst, src)
	}
	if err != nil {
		return report, err
	}
	if p.last > 0 {
		report.Resumed = next - p.first
	}
	p.done = report.Resumed
	store := func(batch []*raft.Log) error {
		if err := dst.StoreLogs(batch); err != nil {
			return fmt.Errorf("storing entries %d to %d: %w", batch[0].Index, batch[len(batch)-1].Index, err)
		}
		return nil
	}
	if err := p.batches(ctx, src, next, store); err != nil {
		return report, err
	}
	report.Bytes = p.bytes
	report.Keys, err = copyValues(dst, src)
	return report, err
}

// Compare checks that dst has exactly the entries and stable values of src, from
// o.From on. It returns a *DifferenceError for the first difference. An empty
// candidate is equal to none.
func Compare(ctx context.Context, dst, src Source, o CopyOptions) (CopyReport, error) {
	p, err := prepare(ctx, src, o)
	if err != nil {
		return CopyReport{}, err
	}
	report := CopyReport{First: p.first, Last: p.last}
	first, last, err := boundsOf(dst)
	if err != nil {
		return report, err
	}
	if first != p.first || last != p.last {
		return report, &DifferenceError{Reason: fmt.Sprintf("the source has entries %s, the copy %s",
			span(p.first, p.last), span(first, last))}
	}
	copied, stop := iter.Pull2(each(dst, first, last))
	defer stop()
	check := func(batch []*raft.Log) error {
		for _, want := range batch {
			got, err, ok := copied()
			switch {
			case !ok || errors.Is(err, ErrHole):
				return &DifferenceError{Index: want.Index, Reason: "missing in the copy"}
			case err != nil:
				return fmt.Errorf("the copy: %w", err)
			}
			if reason := difference(want, got); reason != "" {
				return &DifferenceError{Index: want.Index, Reason: reason}
			}
		}
		return nil
	}
	if err := p.batches(ctx, src, p.first, check); err != nil {
		return report, err
	}
	report.Bytes = p.bytes
	report.Keys, err = compareValues(dst, src)
	return report, err
}

// passage reads the entries of a source once, in batches.
type passage struct {
	first, last uint64 // 0, 0: none
	batchBytes  int
	progress    func(CopyProgress)
	done        uint64
	bytes       int64
}

func prepare(ctx context.Context, src Source, o CopyOptions) (*passage, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	first, last, err := boundsOf(src)
	if err != nil {
		return nil, fmt.Errorf("reading the source: %w", err)
	}
	if o.From > 0 && o.From > last+1 {
		return nil, fmt.Errorf("the source ends with entry %d: copying from %d on would leave a gap", last, o.From)
	}
	if last > 0 && o.From > first {
		first = o.From
		if first > last {
			first, last = 0, 0
		}
	}
	p := &passage{first: first, last: last, batchBytes: o.BatchBytes, progress: o.Progress}
	if p.batchBytes <= 0 {
		p.batchBytes = DefaultCopyBatchBytes
	}
	if p.progress == nil {
		p.progress = func(CopyProgress) {}
	}
	return p, nil
}

func boundsOf(s Source) (first, last uint64, err error) {
	if first, err = s.FirstIndex(); err != nil {
		return 0, 0, err
	}
	last, err = s.LastIndex()
	return first, last, err
}

func span(first, last uint64) string {
	if last == 0 {
		return "none"
	}
	return fmt.Sprintf("%d to %d", first, last)
}

// eacher is implemented by sources that read all entries faster than one by one.
type eacher interface {
	Each(index uint64, yield func(*raft.Log) bool) error
}

// batches calls do with the entries from index next on, in batches.
func (p *passage) batches(ctx context.Context, src Source, next uint64, do func([]*raft.Log) error) error {
	var batch []*raft.Log
	size := 0
	flush := func() error {
		if len(batch) == 0 {
			return nil
		}
		if err := do(batch); err != nil {
			return err
		}
		p.done += uint64(len(batch))
		p.bytes += int64(size)
		batch, size = batch[:0], 0
		p.progress(CopyProgress{Done: p.done, Total: p.last - p.first + 1, Bytes: p.bytes})
		return ctx.Err()
	}
	add := func(l *raft.Log) error {
		if l.Index != next {
			return &HoleError{Missing: next, Next: l.Index}
		}
		next++
		batch = append(batch, l)
		size += len(l.Data) + len(l.Extensions)
		if size >= p.batchBytes || len(batch) == maxCopyBatchEntries {
			return flush()
		}
		return nil
	}
	if p.last == 0 || next > p.last {
		return ctx.Err()
	}
	for l, err := range each(src, next, p.last) {
		if err == nil {
			err = add(l)
		}
		if err != nil {
			return err
		}
	}
	if next <= p.last {
		return &HoleError{Missing: next}
	}
	return flush()
}

// each yields the entries of src from first to last, in order. A missing entry
// appears as a *HoleError or as an index that does not follow. An error ends the
// sequence.
func each(src Source, first, last uint64) iter.Seq2[*raft.Log, error] {
	return func(yield func(*raft.Log, error) bool) {
		if s, ok := src.(eacher); ok {
			enough := false
			err := s.Each(first, func(l *raft.Log) bool {
				enough = l.Index > last || !yield(l, nil)
				return !enough
			})
			if err != nil && !enough {
				yield(nil, fmt.Errorf("reading the entries: %w", err))
			}
			return
		}
		for i := first; i <= last; i++ {
			l := new(raft.Log)
			switch err := src.GetLog(i, l); {
			case errors.Is(err, raft.ErrLogNotFound):
				yield(nil, &HoleError{Missing: i})
				return
			case err != nil:
				yield(nil, fmt.Errorf("reading entry %d: %w", i, err))
				return
			}
			if !yield(l, nil) {
				return
			}
		}
	}
}

// resume returns the first index that dst lacks.
func resume(dst Store, src Source, p *passage) (uint64, error) {
	first, err := dst.FirstIndex()
	if err != nil {
		return 0, err
	}
	last, err := dst.LastIndex()
	if err != nil || last == 0 {
		return p.first, err
	}
	if first != p.first || last > p.last {
		return 0,
			&DifferenceError{Reason: fmt.Sprintf("the target already has entries %s, "+
				"which are not the first ones of the source (%s): use an empty target",
				span(first, last), span(p.first, p.last))}
	}
	// Check only the first and the last entry here; Compare checks all.
	for _, i := range []uint64{first, last} {
		var want, got raft.Log
		if err := errors.Join(src.GetLog(i, &want), dst.GetLog(i, &got)); err != nil {
			return 0, err
		}
		if reason := difference(&want, &got); reason != "" {
			return 0, &DifferenceError{Index: i, Reason: reason + ": the target has other entries already; use an empty target"}
		}
	}
	return last + 1, nil
}

// checkTerm rejects a target in a later term than the source. It would ignore the term that Copy writes.
func checkTerm(dst Store, src Source) error {
	key := []byte(KeyCurrentTerm)
	has, dstErr := dst.Get(key)
	want, srcErr := src.Get(key)
	for _, err := range []error{dstErr, srcErr} {
		if err != nil && !isNotFound(err) {
			return fmt.Errorf("reading the stable value %q: %w", key, err)
		}
	}
	if len(want) > 0 && bytes.Compare(has, want) > 0 { // terms are big endian
		return &DifferenceError{Key: key, Reason: "the target is in a later term already; use an empty target"}
	}
	return nil
}

// difference describes the first field in which two entries differ; "" if none.
func difference(want, got *raft.Log) string {
	switch {
	case want.Index != got.Index:
		return fmt.Sprintf("index is %d, want %d", got.Index, want.Index)
	case want.Term != got.Term:
		return fmt.Sprintf("term is %d, want %d", got.Term, want.Term)
	case want.Type != got.Type:
		return fmt.Sprintf("type is %v, want %v", got.Type, want.Type)
	case !bytes.Equal(want.Data, got.Data):
		return fmt.Sprintf("data differs: %d bytes, want %d", len(got.Data), len(want.Data))
	case !bytes.Equal(want.Extensions, got.Extensions):
		return fmt.Sprintf("extensions differ: %d bytes, want %d", len(got.Extensions), len(want.Extensions))
	case !want.AppendedAt.Equal(got.AppendedAt):
		return fmt.Sprintf("time is %v, want %v", got.AppendedAt, want.AppendedAt)
	}
	return ""
}

// stableValues returns all stable values except an empty candidate, in the order in
// which they must be written.
func stableValues(s Source) (keys []string, values map[string][]byte, err error) {
	list, err := s.Keys()
	if err != nil {
		return nil, nil, fmt.Errorf("listing the stable values: %w", err)
	}
	values = make(map[string][]byte, len(list))
	for _, k := range list {
		v, err := s.Get(k)
		if err != nil {
			return nil, nil, fmt.Errorf("reading the stable value %q: %w", k, err)
		}
		if string(k) == KeyLastVoteCand && len(v) == 0 {
			continue
		}
		values[string(k)] = v
		keys = append(keys, string(k))
	}
	// Writing LastVoteTerm removes the candidate, so the candidate must come last.
	// CurrentTerm comes before both.
	rank := func(key string) int {
		return slices.Index([]string{KeyCurrentTerm, KeyLastVoteTerm, KeyLastVoteCand}, key)
	}
	slices.SortStableFunc(keys, func(a, b string) int { return rank(a) - rank(b) })
	return keys, values, nil
}

func copyValues(dst Store, src Source) (int, error) {
	keys, values, err := stableValues(src)
	if err != nil {
		return 0, err
	}
	for _, k := range keys {
		if err := dst.Set([]byte(k), values[k]); err != nil {
			return 0, fmt.Errorf("storing the stable value %q: %w", k, err)
		}
	}
	return len(keys), nil
}

func compareValues(dst, src Source) (int, error) {
	_, got, err := stableValues(dst)
	if err != nil {
		return 0, err
	}
	keys, want, err := stableValues(src)
	if err != nil {
		return 0, err
	}
	for _, k := range keys {
		v, ok := got[k]
		if !ok {
			return 0, &DifferenceError{Key: []byte(k), Reason: "missing in the copy"}
		}
		if want[k] == nil && v != nil {
			return 0, &DifferenceError{Key: []byte(k), Reason: "it was nil and became an empty value"}
		}
		if !bytes.Equal(v, want[k]) {
			return 0, &DifferenceError{Key: []byte(k), Reason: fmt.Sprintf("value differs: %d bytes, want %d",
				len(v), len(want[k]))}
		}
	}
	for k := range got {
		if _, ok := want[k]; !ok {
			return 0, &DifferenceError{Key: []byte(k), Reason: "missing in the source"}
		}
	}
	return len(keys), nil
}
