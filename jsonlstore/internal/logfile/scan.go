package logfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strconv"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/codec"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/fileutil"
	"github.com/aiondb/aiondb-ha/logstore"
)

// Scanner reads a log file and distinguishes entries, interrupted writes and
// damage. All functions that read a log use it.
//
// An interrupted write is the remains of a batch whose sync never returned. Its end
// is missing, or whole sectors are blank because the disk never wrote them. This
// explains an invalid line only if the line is incomplete or contains such a sector
// (torn.go), and if all valid lines after it belong to the same batch. Every other
// invalid line is damage.
type Scanner struct {
	R     io.ReaderAt
	Size  int64
	File  string // path, for errors
	Rules codec.Rules
	// Visit is called for every valid line in order, and must not keep its
	// arguments. If it returns an error, the scan ends.
	Visit func(Line, *codec.Line) error
	// Damaged is called for every damaged place. If it returns an error, the scan
	// ends; otherwise the scan continues after that place.
	Damaged func(*logstore.CorruptionError) error

	parsed codec.Line // argument of visit, reused for every line

	ScanResult

	// The batch of the last valid line.
	batch     uint64 // first index, according to its lines
	batchLine int    // number of its first line in this file
	batchPrev uint64 // index before that line; 0: none

	bad       []badLine // invalid lines: torn, unless a later batch follows
	tailBatch uint64    // batch of the valid lines after the invalid ones; 0: none
	cutBatch  bool      // the last valid line before them has the same batch
	resync    bool      // after damage: any higher index may follow
	unwritten *Torn     // zeros at the end of the file
	blankFrom int64     // end of the last non-blank line without trailing spaces
}

// ScanResult describes the lines that a scanner has read.
type ScanResult struct {
	Lines   int    // number of lines, including blank and invalid ones
	Last    uint64 // index of the last valid line; 0: none
	End     int64  // end of the last valid line
	Unended bool   // the last valid line has no newline
	BatchAt int64  // offset of the first line of its batch in this file
	Room    int64  // number of preallocated spaces at the end of the file
}

// Torn has the fields of jsonlstore.TornTail.
type Torn struct {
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

// Advice is the advice for a damaged log.
const Advice = "`aiondb-ha log verify DIR` lists all damage, `aiondb-ha log repair DIR` shows what can be saved"

// Run reads the whole file. torn is nil if there is no interrupted write. The
// fields of s describe the valid lines before it. visit may have been called for
// some lines of the interrupted batch.
func (s *Scanner) Run() (torn *Torn, err error) {
	lr := NewLineReader(s.R, s.Size, s.Rules.MaxLen())
	for {
		line, err := lr.Next()
		if errors.Is(err, io.EOF) {
			return s.finish(lr.bufOff), nil
		}
		if err != nil {
			return nil, fmt.Errorf("reading %s: %w", s.File, err)
		}
		if err := s.step(line); err != nil {
			return nil, err
		}
	}
}

// step processes the next line.
func (s *Scanner) step(line Line) error {
	s.Lines = line.Number
	text := line.Text
	if !line.Terminated {
		text = TrimUnwritten(text)
		line.End -= int64(len(line.Text) - len(text))
	}
	if !line.TooLong && len(codec.TrimBlanks(text)) == 0 {
		if !line.Terminated {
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
		s.blankFrom = line.End
		return s.addBad(line, text, reason)
	}
	err := s.checkFront(line, text, p)
	s.blankFrom = line.End
	if n := len(line.Text) - len(bytes.TrimRight(line.Text, " ")); n > 0 && line.Terminated {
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
	if reason := s.follows(p.Index); reason != nil {
		if err := s.Damaged(s.place(line, text, reason)); err != nil {
			return err
		}
		if p.Index <= s.Last {
			return nil
		}
	}
	s.resync = false
	if p.Batch == 0 {
		s.batch, s.BatchAt, s.batchPrev, s.batchLine = p.Index, line.Offset, s.Last, line.Number
	} else if p.Batch != s.batch { // its first lines were deleted
		s.batch, s.BatchAt, s.batchPrev, s.batchLine = p.Batch, line.Offset, s.Last, line.Number
	}
	s.Last, s.End, s.Unended = p.Index, line.End, !line.Terminated
	return s.Visit(line, p)
}

// endsBlank handles the bytes after the last newline if they are blank:
// preallocated spaces, or unwritten bytes.
func (s *Scanner) endsBlank(line Line) {
	s.Lines--
	if bytes.IndexByte(line.Text, 0) >= 0 {
		s.unwritten = &Torn{Line: line.Number, Offset: line.Offset, Reason: "zeros, which were never written"}
	} else if IsRoom(line.Text) {
		s.Room = line.Skipped + int64(len(line.Text))
	}
}

// checkFront checks the spaces before a valid line that does not follow the
// previous one, or that lacks the start of its batch. They may be unwritten sectors
// that should contain whole lines of the batch. Blank lines count too, because the
// newline of such a line may be in a written sector.
func (s *Scanner) checkFront(line Line, text []byte, p *codec.Line) error {
	reason := s.follows(p.Index)
	if s.Last == 0 && p.Batch != 0 {
		reason = errors.New("the lines before it in its batch were never written")
	}
	if reason == nil || len(s.bad) > 0 || (line.Offset == s.blankFrom && line.Skipped == 0 && text[0] != ' ') {
		return nil
	}
	torn, err := hasBlankSector(s.R, 0, s.blankFrom, line.End)
	if err != nil {
		return fmt.Errorf("reading %s: %w", s.File, err)
	}
	if torn {
		s.bad = append(s.bad, badLine{place: *s.place(line, text, reason), end: line.Offset + line.Skipped})
	}
	return nil
}

// parse decodes a line. reason is why it is invalid.
func (s *Scanner) parse(line Line, text []byte) (p codec.Line, reason error) {
	if line.TooLong {
		return p, fmt.Errorf("the line is longer than %d bytes, the maximum for an entry", s.Rules.MaxLen())
	}
	return s.Rules.Parse(text)
}

// follows returns an error if index does not follow the last one.
func (s *Scanner) follows(index uint64) error {
	switch {
	case s.Last == 0 || index == s.Last+1:
		return nil
	case s.resync && index > s.Last:
		return nil
	}
	return &logstore.ContiguityError{Expected: s.Last + 1, Given: index}
}

// sameBatch reports whether a valid line provably belongs to the same batch as the
// invalid lines before it. A line of a later batch proves that their batch was
// synced.
func (s *Scanner) sameBatch(p *codec.Line) bool {
	if !p.Summed || p.Batch == 0 {
		return false
	}
	if s.tailBatch == 0 {
		s.tailBatch = p.Batch
	}
	switch {
	case p.Batch != s.tailBatch || s.resync:
		return false
	case s.Last == 0: // nothing precedes the invalid lines
		return true
	case p.Index <= s.Last+1:
		return false
	}
	s.cutBatch = p.Batch == s.batch
	return s.cutBatch || p.Batch == s.Last+1
}

// addBad handles an invalid line.
func (s *Scanner) addBad(line Line, text []byte, reason error) error {
	torn, err := s.explained(line, text)
	if err != nil {
		return fmt.Errorf("reading %s: %w", s.File, err)
	}
	s.bad = append(s.bad, badLine{place: *s.place(line, text, reason), end: line.End})
	if torn && len(s.bad) <= maxPendingBad {
		return nil
	}
	return s.reportBad()
}

// reportBad reports all pending invalid lines as damage.
func (s *Scanner) reportBad() error {
	bad := s.bad
	s.bad, s.cutBatch, s.tailBatch, s.resync = nil, false, 0, true
	for i := range bad {
		s.End, s.Unended = bad[i].end, false
		if err := s.Damaged(&bad[i].place); err != nil {
			return err
		}
	}
	return nil
}

// finish returns the interrupted write at the end of a file of size bytes.
func (s *Scanner) finish(size int64) *Torn {
	if len(s.bad) == 0 {
		if s.unwritten != nil {
			s.unwritten.Bytes = size - s.unwritten.Offset
		}
		return s.unwritten
	}
	first := s.bad[0].place
	torn := &Torn{Line: first.Line, Offset: first.Offset, Reason: first.Reason}
	if s.cutBatch {
		torn.Line, torn.Offset = s.batchLine, s.BatchAt
		s.Last, s.End, s.Unended = s.batchPrev, s.BatchAt, false // uses the old BatchAt
	}
	torn.Bytes = size - torn.Offset
	return torn
}

// place returns the error for an invalid line.
func (s *Scanner) place(line Line, text []byte, reason error) *logstore.CorruptionError {
	e := &logstore.CorruptionError{
		File: s.File, Line: line.Number, Offset: line.Offset, Reason: reason.Error(), Advice: Advice,
	}
	if s.Last != 0 && !s.resync {
		e.Index = s.Last + 1 + uint64(len(s.bad))
	} else {
		e.Index = ClaimedIndex(text)
	}
	return e
}

// ClaimedIndex returns the index at the start of a line that may be damaged, or 0
// if it is unreadable.
func ClaimedIndex(text []byte) uint64 {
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

// checkForm rejects a log whose entries are no longer lines of UTF-8. The error is not
// logstore.ErrCorrupt: a repair would cut off every entry, and a conversion loses none.
func (s *Scanner) checkForm() error {
	front := make([]byte, min(s.Size, fileutil.ReadChunk))
	n, _ := s.R.ReadAt(front, 0) // the scan reports errors
	front = front[:n]
	first, rest, _ := bytes.Cut(codec.TrimBlanks(front), []byte("\n"))
	entry, _, hasCR := bytes.Cut(first, []byte("\r"))
	var form, cure string
	switch order := codec.Utf16Order(front); {
	case order == binary.LittleEndian:
		form, cure = "as UTF-16", "iconv -f UTF-16LE -t UTF-8"
	case order == binary.BigEndian:
		form, cure = "as UTF-16", "iconv -f UTF-16BE -t UTF-8"
	case bytes.IndexByte(front, '\n') < 0 && hasCR && first[0] == '{' &&
		bytes.HasSuffix(codec.TrimBlanks(entry), []byte("}")):
		form, cure = "with CR as its line end", `tr '\r' '\n'`
	case string(codec.TrimBlanks(first)) == "{" && bytes.HasPrefix(codec.TrimBlanks(rest), []byte(`"index"`)):
		form, cure = "as indented JSON", "jq -c ."
	default:
		return nil
	}
	return fmt.Errorf("%s: line 1: the file was saved %s: keep a copy, and convert it back with `%s`", s.File, form, cure)
}
