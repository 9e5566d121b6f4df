package statedir

import (
	"bytes"
	"encoding/json"
	"errors"
	"hash/crc64"
	"io"
	"os"
	"path/filepath"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/internal/durable"
	"github.com/aiondb/aiondb-ha/internal/textinput"
)

const snapshotMeta = "meta.json"

// restoreSnapshotForms undoes what an editor or a copy did to the encoding and the line ends of
// the snapshots in a locked state directory. hashicorp/raft would skip them. It leaves real
// damage as it is, for Raft to report.
func restoreSnapshotForms(dir string, log hclog.Logger) {
	dir = filepath.Join(dir, "snapshots")
	found, _ := os.ReadDir(dir) // a new node has none, and opening them reports other errors
	for _, entry := range found {
		if !entry.IsDir() {
			continue
		}
		if err := restoreSnapshotForm(filepath.Join(dir, entry.Name())); err != nil {
			log.Warn("a snapshot is not as this node wrote it", "dir", filepath.Join(dir, entry.Name()), "error", err)
		}
	}
}

func restoreSnapshotForm(dir string) error {
	raw, err := os.ReadFile(filepath.Join(dir, snapshotMeta))
	if err != nil {
		return err
	}
	var meta struct {
		Size int64
		CRC  []byte
	}
	text := json.RawMessage(textinput.Unindent(raw))
	if err := json.Unmarshal(text, &meta); err != nil {
		return err
	}
	if !json.Valid(raw) {
		if err := durable.ReplaceJSON(filepath.Join(dir, snapshotMeta), text); err != nil {
			return err
		}
	}
	data, err := os.Open(filepath.Join(dir, snapshotData))
	if err != nil {
		return err
	}
	defer data.Close()
	if looksUnchanged(data, meta.Size) {
		return nil
	}
	return durable.Replace(data.Name(), func(w io.Writer) error {
		sum := crc64.New(crc64.MakeTable(crc64.ECMA)) // as hashicorp/raft computes it
		_, err := io.Copy(io.MultiWriter(w, sum), textinput.NewReader(data))
		if err == nil && !bytes.Equal(sum.Sum(nil), meta.CRC) {
			err = errors.New("the checksum of " + snapshotData + " is wrong")
		}
		return err
	})
}

// looksUnchanged reports whether a file has its size and its last newline. Reading all of a
// large snapshot would delay every start.
func looksUnchanged(file *os.File, size int64) bool {
	var end [2]byte
	n, _ := file.ReadAt(end[:], size-1)
	return n == 1 && end[0] == '\n'
}
