package postgres

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/aiondb/aiondb-ha/protocol"
)

// Values of DBState in PostgreSQL's pg_control.h.
const (
	shutDown           = 1
	shutDownInRecovery = 2
	inProduction       = 6
)

// controlHead is the beginning of pg_control, which has the same layout in all supported versions.
// A failover reads it, and has no time to start pg_controldata.
type controlHead struct {
	system     string // identifies a database and all its copies
	state      uint32
	checkpoint protocol.LSN
}

func (c controlHead) clean() bool { return c.state == shutDown || c.state == shutDownInRecovery }

func controlPath(data string) string { return filepath.Join(data, "global", "pg_control") }

func readControlHead(data string) (controlHead, error) {
	const stateAt, checkpointAt, size = 16, 32, 40
	head, err := readHead(controlPath(data), size)
	if err != nil {
		return controlHead{}, err
	}
	if binary.NativeEndian.Uint64(head) == 0 {
		return controlHead{}, fmt.Errorf("%s has no system identifier", controlPath(data))
	}
	return controlHead{
		system:     strconv.FormatUint(binary.NativeEndian.Uint64(head), 10),
		state:      binary.NativeEndian.Uint32(head[stateAt:]),
		checkpoint: protocol.LSN(binary.NativeEndian.Uint64(head[checkpointAt:])),
	}, nil
}

// systemOf returns the system identifier of a data directory, or "". If pg_control is damaged, the WAL still has it.
func systemOf(data string) string {
	if control, err := readControlHead(data); err == nil {
		return control.system
	}
	w, _ := openWALDir(data) // the follower reports the damage
	return w.system
}

// readHead returns the first size bytes of a file.
func readHead(path string, size int) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	head := make([]byte, size)
	if _, err := io.ReadFull(f, head); err != nil {
		return nil, fmt.Errorf("read %s: %w", path, err)
	}
	return head, nil
}

// control returns the fields of pg_control in a data directory by name.
func (s *server) control(ctx context.Context, dir string) (map[string]string, error) {
	raw, err := os.ReadFile(controlPath(dir))
	if err != nil {
		return nil, err
	}
	return s.controls.get(string(raw), func() (map[string]string, error) {
		out, err := s.run(ctx, "pg_controldata", dir)
		fields := map[string]string{}
		for line := range strings.Lines(out) {
			name, value, _ := strings.Cut(line, ":")
			fields[name] = strings.TrimSpace(value)
		}
		return fields, err
	})
}
