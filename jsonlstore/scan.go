package jsonlstore

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strconv"

	"github.com/aiondb/aiondb-ha/logstore"
)

// scanner reads a log file and distinguishes entries, interrupted writes and
// damage. All functions that read a log use it.
//
// An interrupted write is the remains of a batch whose sync never returned. Its end
// is missing, or whole sectors are blank because the disk never wrote them. This
// explains an invalid line only if the line is incomplete or contains such a sector
// (torn.go), and if all valid lines after it belong to the same batch. Every other
// invalid line is damage.
type scanner struct {
	r     io.ReaderAt
	size  int64
	file  string // path, for errors
	rules lineRules
	// visit is called for every valid line in order, and must not keep its
	// arguments. If it returns an error, the scan ends.
	visit func(rawLine, *parsedLine) error
	// damaged is called for every damaged place. If it returns an error, the scan
	// ends; otherwise the scan continues after that place.
	damaged func(*logstore.CorruptionError) error

	parsed parsedLine // argument of visit, reused for every line

	scanResult

	// The batch of the last valid line.
	batch     uint64 // first index, according to its lines
	batchLine int    // number of its first line in this file
	batchPrev uint64 // index before that line; 0: none

	bad       []badLine  // invalid lines: torn, unless a later batch follows
	tailBatch uint64     // batch of the valid lines after the invalid ones; 0: none
	cutBatch  bool       // the last valid line before them has the same batch
	resync    bool       // after damage: any higher index may follow
	unwritten *tornWrite // zeros at the end of the file
	blankFrom int64      // end of the last non-blank line without trailing spaces
}

// scanResult describes the lines that a scanner has read.
type scanResult struct {
	lines   int    // number of lines, including blank and invalid ones
	last    uint64 // index of the last valid line; 0: none
	end     int64  // end of the last valid line
	unended bool   // the last valid line has no newline
	batchAt int64  // offset of the first line of its batch in this file
	room    int64  // number of preallocated spaces at the end of the file
}

// tornWrite has the fields of jsonlstore.TornTail.
type tornWrite struct {
	Line          int
	Offset, Bytes int64
	Reason        string
}

// badLine is an invalid line that may be part of an interrupted write.
type badLine struct {
	place logstore.CorruptionError
	end   int64 // end of the line
}

// maxPendingBad is the maximum number of invalid lines in an interrupted batch.
const maxPendingBad = 1 << 16

// logAdvice is the advice for a damaged log.
const logAdvice = "`aiondb-ha log verify DIR` lists all damage, `aiondb-ha log repair DIR` shows what can be saved"

// run reads the whole file. torn is nil if there is no interrupted write. The
// fields of s describe the valid lines before it. visit may have been called for
// some lines of the interrupted batch.
func (s *scanner) run() (torn *tornWrite, err error) {
	lr := newLineReader(s.r, s.size, s.rules.maxLen())
	for {
		line, err := lr.next()
		if errors.Is(err, io.EOF) {
			return s.finish(lr.bufOff), nil
		}
		if err != nil {
			return nil, fmt.Errorf("reading %s: %w", s.file, err)
		}
		if err := s.step(line); err != nil {
			return nil, err
		}
	}
}

// step processes the next line.
func (s *scanner) step(line rawLine) error {
	s.lines = line.number
	text := line.text
	if !line.terminated {
		text = trimUnwritten(text)
		line.end -= int64(len(line.text) - len(text))
	}
	if !line.tooLong && len(trimBlanks(text)) == 0 {
		if !line.terminated {
			s.endsBlank(line)
		}
		return nil // a blank line, or preallocated space
	}
	parsed, reason := s.parse(line, text)
	s.parsed = parsed
	p := &s.parsed
	if reason != nil && s.blankFrom == 0 { // the first line
		if err := s.checkForm(); err != nil {
			return err
		}
	}
	if reason != nil {
		s.blankFrom = line.end
		return s.addBad(line, text, reason)
	}
	err := s.checkFront(line, text, p)
	s.blankFrom = line.end
	if n := len(line.text) - len(bytes.TrimRight(line.text, " ")); n > 0 && line.terminated {
		s.blankFrom -= int64(n) + 1 // its newline may be in an unwritten sector
	}
	if err != nil {
		return err
	}
	if len(s.bad) > 0 {
		if s.sameBatch(p) {
			return nil // part of the interrupted batch
		}
		if err := s.reportBad(); err != nil {
			return err
		}
	}
	if reason := s.follows(p.index); reason != nil {
		if err := s.damaged(s.place(line, text, reason)); err != nil {
			return err
		}
		if p.index <= s.last {
			return nil
		}
	}
	s.resync = false
	if p.batch == 0 {
		s.batch, s.batchAt, s.batchPrev, s.batchLine = p.index, line.offset, s.last, line.number
	} else if p.batch != s.batch { // its first lines were deleted
		s.batch, s.batchAt, s.batchPrev, s.batchLine = p.batch, line.offset, s.last, line.number
	}
	s.last, s.end, s.unended = p.index, line.end, !line.terminated
	return s.visit(line, p)
}

// endsBlank handles the bytes after the last newline if they are blank:
// preallocated spaces, or unwritten bytes.
func (s *scanner) endsBlank(line rawLine) {
	s.lines--
	if bytes.IndexByte(line.text, 0) >= 0 {
		s.unwritten = &tornWrite{Line: line.number, Offset: line.offset, Reason: "zeros, which were never written"}
	} else if isRoom(line.text) {
		s.room = line.skipped + int64(len(line.text))
	}
}

// checkFront checks the spaces before a valid line that does not follow the
// previous one, or that lacks the start of its batch. They may be unwritten sectors
// that should contain whole lines of the batch. Blank lines count too, because the
// newline of such a line may be in a written sector.
func (s *scanner) checkFront(line rawLine, text []byte, p *parsedLine) error {
	reason := s.follows(p.index)
	if s.last == 0 && p.batch != 0 {
		reason = errors.New("the lines before it in its batch were never written")
	}
	if reason == nil || len(s.bad) > 0 || (line.offset == s.blankFrom && line.skipped == 0 && text[0] != ' ') {
		return nil
	}
	torn, err := hasBlankSector(s.r, 0, s.blankFrom, line.end)
	if err != nil {
		return fmt.Errorf("reading %s: %w", s.file, err)
	}
	if torn {
		s.bad = append(s.bad, badLine{place: *s.place(line, text, reason), end: line.offset + line.skipped})
	}
	return nil
}

// parse decodes a line. reason is why it is invalid.
func (s *scanner) parse(line rawLine, text []byte) (p parsedLine, reason error) {
	if line.tooLong {
		return p, fmt.Errorf("the line is longer than %d bytes, the maximum for an entry", s.rules.maxLen())
	}
	return s.rules.parse(text)
}

// follows returns an error if index does not follow the last one.
func (s *scanner) follows(index uint64) error {
	switch {
	case s.last == 0 || index == s.last+1:
		return nil
	case s.resync && index > s.last:
		return nil
	}
	return &logstore.ContiguityError{Expected: s.last + 1, Given: index}
}

// sameBatch reports whether a valid line provably belongs to the same batch as the
// invalid lines before it. A line of a later batch proves that their batch was
// synced.
func (s *scanner) sameBatch(p *parsedLine) bool {
	if !p.summed || p.batch == 0 {
		return false
	}
	if s.tailBatch == 0 {
		s.tailBatch = p.batch
	}
	switch {
	case p.batch != s.tailBatch || s.resync:
		return false
	case s.last == 0: // nothing precedes the invalid lines
		return true
	case p.index <= s.last+1:
		return false
	}
	s.cutBatch = p.batch == s.batch
	return s.cutBatch || p.batch == s.last+1
}

// addBad handles an invalid line.
func (s *scanner) addBad(line rawLine, text []byte, reason error) error {
	torn, err := s.explained(line, text)
	if err != nil {
		return fmt.Errorf("reading %s: %w", s.file, err)
	}
	s.bad = append(s.bad, badLine{place: *s.place(line, text, reason), end: line.end})
	if torn && len(s.bad) <= maxPendingBad {
		return nil
	}
	return s.reportBad()
}

// reportBad reports all pending invalid lines as damage.
func (s *scanner) reportBad() error {
	bad := s.bad
	s.bad, s.cutBatch, s.tailBatch, s.resync = nil, false, 0, true
	for i := range bad {
		s.end, s.unended = bad[i].end, false
		if err := s.damaged(&bad[i].place); err != nil {
			return err
		}
	}
	return nil
}

// finish returns the interrupted write at the end of a file of size bytes.
func (s *scanner) finish(size int64) *tornWrite {
	if len(s.bad) == 0 {
		if s.unwritten != nil {
			s.unwritten.Bytes = size - s.unwritten.Offset
		}
		return s.unwritten
	}
	first := s.bad[0].place
	torn := &tornWrite{Line: first.Line, Offset: first.Offset, Reason: first.Reason}
	if s.cutBatch {
		torn.Line, torn.Offset = s.batchLine, s.batchAt
		s.last, s.end, s.unended = s.batchPrev, s.batchAt, false // uses the old batchAt
	}
	torn.Bytes = size - torn.Offset
	return torn
}

// place returns the error for an invalid line.
func (s *scanner) place(line rawLine, text []byte, reason error) *logstore.CorruptionError {
	e := &logstore.CorruptionError{
		File: s.file, Line: line.number, Offset: line.offset, Reason: reason.Error(), Advice: logAdvice,
	}
	if s.last != 0 && !s.resync {
		e.Index = s.last + 1 + uint64(len(s.bad))
	} else {
		e.Index = claimedIndex(text)
	}
	return e
}

// claimedIndex returns the index at the start of a line that may be damaged, or 0
// if it is unreadable.
func claimedIndex(text []byte) uint64 {
	const front = `{"index":`
	if len(text) < len(front) || string(text[:len(front)]) != front {
		return 0
	}
	digits := text[len(front):]
	n := 0
	for n < len(digits) && digits[n]-'0' <= 9 {
		n++
	}
	index, err := strconv.ParseUint(string(digits[:n]), 10, 64)
	if err != nil {
		return 0
	}
	return index
}
