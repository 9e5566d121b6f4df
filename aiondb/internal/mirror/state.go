package mirror

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"slices"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
	"github.com/aiondb/aiondb-ha/internal/replog"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// ManifestName is the file that describes the other files of a mirror.
	ManifestName   = "aiondb-ha.json"
	manifestFormat = 1
)

// Login is the role by which the node of the primary connects to its server.
type Login struct {
	User     string `json:"user"`
	Password string `json:"password"`
}

// content describes a file. Its checksum is CRC-32, because the CRC-32C of bytes that end in their own
// CRC-32C depends only on their number.
type content struct {
	Size  int64  `json:"size"`
	CRC32 uint32 `json:"crc32"`
}

// Write extends the description. It implements io.Writer.
func (c *content) Write(data []byte) (int, error) {
	c.Size, c.CRC32 = c.Size+int64(len(data)), crc32.Update(c.CRC32, crc32.IEEETable, data)
	return len(data), nil
}

type segment struct {
	Number uint64 `json:"number"`
	content
	// Quiet means that no transaction has records both up to its first record and after it.
	Quiet bool `json:"quiet,omitempty"`
}

// state describes the files after a whole round. The manifest is a state that is durable.
type state struct {
	Format   int                    `json:"format"`
	Lineage  protocol.Lineage       `json:"lineage"`
	Rounds   uint64                 `json:"rounds"`
	Login    Login                  `json:"login"`
	Storage  content                `json:"storage"`
	Snapshot content                `json:"snapshot"`
	Logs     [format.Logs][]segment `json:"logs"`
}

// draft returns a copy that may take a round. It shares the lineage.
func (s state) draft() state {
	for l := range s.Logs {
		s.Logs[l] = slices.Clone(s.Logs[l])
	}
	return s
}

func (s state) clone() state {
	s.Lineage = slices.Clone(s.Lineage)
	return s.draft()
}

// files returns the files by their names.
func (s state) files() map[string]content {
	files := map[string]content{format.Storage: s.Storage, format.Snapshot: s.Snapshot}
	maps.DeleteFunc(files, func(_ string, c content) bool { return c.Size == 0 })
	for l := range format.Logs {
		for _, seg := range s.Logs[l] {
			files[l.Segment(seg.Number)] = seg.content
		}
	}
	return files
}

// last returns the last segment of a log, or the zero value.
func (s state) last(l format.Log) segment {
	if n := len(s.Logs[l]); n > 0 {
		return s.Logs[l][n-1]
	}
	return segment{}
}

// lastQuiet returns the index of the last quiet segment of the rows, or 0.
func (s state) lastQuiet() int {
	for i, seg := range slices.Backward(s.Logs[format.Rows]) {
		if seg.Quiet {
			return i
		}
	}
	return 0
}

func bytesOf(segments []segment) (n int64) {
	for _, seg := range segments {
		n += seg.Size
	}
	return n
}

func (s state) bytes() int64 {
	return s.Storage.Size + s.Snapshot.Size + bytesOf(s.Logs[format.Rows]) + bytesOf(s.Logs[format.Catalog])
}

// sink receives the bytes that extend a file at an offset.
type sink func(name string, at int64, data []byte) error

// add carries out one piece of a round.
func (s *state) add(p piece, to sink) error {
	file, name, data := &s.Storage, format.Storage, p.data
	switch p.kind {
	case pieceLogin:
		return json.Unmarshal(data, &s.Login)
	case pieceSegment, pieceQuietSegment:
		s.Logs[p.log] = append(s.Logs[p.log], segment{Number: s.last(p.log).Number + 1, Quiet: p.kind == pieceQuietSegment})
		fallthrough
	case pieceRecords:
		n := len(s.Logs[p.log])
		if n == 0 {
			return fmt.Errorf("%w: records without a segment", errBadChange)
		}
		file, name = &s.Logs[p.log][n-1].content, p.log.Segment(s.last(p.log).Number)
	}
	if err := to(name, file.Size, data); err != nil {
		return err
	}
	_, err := file.Write(data)
	return err
}

// apply carries out a record of the replicated log. The parts of a round wait there for the last one, so a
// round that a failover has cut short leaves no trace. After an error s is unchanged.
func (s *state) apply(r replog.Record, log replog.Reader, to sink) error {
	at := r.Position()
	if len(r.Change()) > 0 {
		last, err := parsePart(r.Change())
		if err != nil || !last.final {
			return err
		}
		next := s.draft()
		for before := last.index; before > 0 && err == nil; before-- {
			err = next.addStored(log, at.LSN-protocol.LSN(before), last.index-before, to)
		}
		if err != nil {
			return err
		}
		if err := next.addPart(last, to); err != nil {
			return err
		}
		next.Rounds++
		*s = next
	}
	if n := len(s.Lineage); n > 0 {
		s.Lineage[n-1].End = at.LSN - 1
	}
	s.Lineage = replog.Extend(s.Lineage, at)
	return nil
}

// addStored carries out an earlier part of a round.
func (s *state) addStored(log replog.Reader, lsn protocol.LSN, index uint32, to sink) error {
	r, err := log(lsn)
	if err != nil {
		return err
	}
	p, err := parsePart(r.Change())
	if err != nil || p.final || p.index != index {
		return fmt.Errorf("%w: lsn %d is not part %d of a round", errBadChange, lsn, index)
	}
	return s.addPart(p, to)
}

func (s *state) addPart(p part, to sink) error {
	for _, piece := range p.pieces {
		if err := s.add(piece, to); err != nil {
			return err
		}
	}
	return nil
}

// replay applies all records that the log has after s, committed or not.
func (s *state) replay(log replog.Reader, to sink) error {
	for lsn := replog.Last(s.Lineage).LSN + 1; ; lsn++ {
		r, err := log(lsn)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil {
			err = s.apply(r, log, to)
		}
		if err != nil {
			return err
		}
	}
}

func (s state) checkFormat() error {
	if s.Format != manifestFormat {
		return fmt.Errorf("a mirror of format %d, but this version of aiondb-ha reads %d", s.Format, manifestFormat)
	}
	return nil
}
