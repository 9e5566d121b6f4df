package blackbox

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	. "github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/codec"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/fileutil"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/logfile"
)

// The offsets in the index files no longer fit sealed parts with a byte order mark and CRLF.
func TestResavedParts(t *testing.T) {
	const entries = 40
	files, want := sealedFiles(t, 600, entries)
	dir := t.TempDir()
	for name, text := range files {
		if !strings.HasSuffix(name, logfile.IndexSuffix) {
			text = append([]byte(codec.ByteOrderMark), bytes.ReplaceAll(text, []byte("\n"), []byte("\r\n"))...)
		}
		if err := os.WriteFile(filepath.Join(dir, filepath.Base(name)), text, fileutil.Perm); err != nil {
			t.Fatal(err)
		}
	}
	if plan, err := PlanRepair(dir, RepairOptions{}); err != nil || plan.Log.Cut || plan.State.NeedsReset {
		t.Fatalf("a repair would lose something: %+v, %v", plan, err)
	}
	s := mustOpen(t, dir)
	defer s.Close()
	for index, _ := want.FirstIndex(); index <= entries; index++ {
		var a, b raft.Log
		if err := s.GetLog(index, &a); err != nil || want.GetLog(index, &b) != nil || !bytes.Equal(a.Data, b.Data) {
			t.Fatalf("entry %d: %v", index, err)
		}
	}
	if report, err := Verify(dir); err != nil || !report.OK() || report.Sealed == 0 {
		t.Errorf("%+v, %v", report, err)
	}
}
