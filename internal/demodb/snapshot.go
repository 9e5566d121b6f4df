package demodb

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/aiondb/aiondb-ha/internal/replog"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// snapshotName is the file with the content that the compacted records have left. It has a header, the
	// lines of a dump, and a checksum of all lines before it, without their ends:
	//
	//	{"format":1,"lineage":[{"epoch":1,"end":18}],"keys":1}
	//	{"lsn":17,"epoch":1,"key":"k","value":"v"}
	//	{"crc32":1234567890}
	snapshotName   = "keys.jsonl"
	snapshotFormat = 1
	checksumLine   = `{"crc32":%d}`
)

// snapshot is the content of the database at the end of a lineage.
type snapshot struct {
	lineage  protocol.Lineage
	versions []*version // by LSN
}

type snapshotHeader struct {
	Format  int              `json:"format"`
	Lineage protocol.Lineage `json:"lineage"`
	Keys    int              `json:"keys"`
}

func (s snapshot) write(w io.Writer) error {
	var sum uint32
	line := func(v any) error {
		text, err := json.Marshal(v)
		if err == nil {
			sum = crc32.Update(sum, crc32.IEEETable, text)
			_, err = w.Write(append(text, '\n'))
		}
		return err
	}
	if err := line(snapshotHeader{snapshotFormat, s.lineage, len(s.versions)}); err != nil {
		return err
	}
	for _, v := range s.versions {
		if err := line(v.line()); err != nil {
			return err
		}
	}
	_, err := fmt.Fprintf(w, checksumLine+"\n", sum)
	return err
}

func readSnapshot(r io.Reader) (snapshot, error) {
	lines := bufio.NewScanner(r)
	lines.Buffer(nil, replog.MaxChangeBytes)
	var sum uint32
	next := func(v any) error {
		if !lines.Scan() {
			return cmp.Or(lines.Err(), io.ErrUnexpectedEOF)
		}
		text := bytes.TrimPrefix(lines.Bytes(), []byte("\ufeff"))
		sum = crc32.Update(sum, crc32.IEEETable, text)
		return cmp.Or(lines.Err(), json.Unmarshal(text, v))
	}
	var header snapshotHeader
	if err := next(&header); err != nil {
		return snapshot{}, fmt.Errorf("line 1: %w", err)
	}
	if header.Format != snapshotFormat {
		return snapshot{}, fmt.Errorf("format %d, but this version reads %d", header.Format, snapshotFormat)
	}
	s := snapshot{lineage: header.Lineage}
	for i := range header.Keys {
		var l lineJSON
		err := next(&l)
		value, invalid := l.value()
		if err = cmp.Or(err, invalid); err != nil {
			return snapshot{}, fmt.Errorf("line %d: %w", i+2, err)
		}
		s.versions = append(s.versions, &version{Entry{Value: value, Epoch: l.Epoch, LSN: l.LSN}, l.Key, l.Deleted})
	}
	if !lines.Scan() || lines.Text() != fmt.Sprintf(checksumLine, sum) {
		return snapshot{}, cmp.Or(lines.Err(), errors.New("the checksum does not match"))
	}
	return s, nil
}

// loadSnapshot returns an empty snapshot if the file does not exist.
func loadSnapshot(path string) (snapshot, error) {
	file, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return snapshot{}, nil
	}
	if err != nil {
		return snapshot{}, err
	}
	defer file.Close()
	s, err := readSnapshot(file)
	if err != nil {
		return s, fmt.Errorf("read %s: %w: if other nodes have the data, move %s away to get a copy", path, err,
			filepath.Dir(path))
	}
	return s, nil
}

// End returns the position of the stopped database in dir.
func End(_ context.Context, dir string) (protocol.Position, error) {
	saved, err := loadSnapshot(filepath.Join(dir, snapshotName))
	if err != nil {
		return protocol.Position{}, err
	}
	return replog.End(dir, saved.lineage)
}
