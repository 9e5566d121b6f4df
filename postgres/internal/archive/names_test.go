package archive

import (
	"testing"

	"github.com/aiondb/aiondb-ha/internal/plan/archiving"
	"github.com/aiondb/aiondb-ha/postgres/internal/data"
)

const labelled = "START WAL LOCATION: 0/2000028 (file 0000001A0000000000000002)\n" +
	"STOP WAL LOCATION: 0/2000100 (file 0000001A0000000000000002)\nLABEL: "

func TestCopyOfAReplicaIsNoBackup(t *testing.T) {
	if b, is := parseBackup(labelled + "nightly\n"); !is || b.Start.Timeline != 26 || b.Stop != 0x2000100 {
		t.Errorf("a backup is %+v, %v", b, is)
	}
	if _, is := parseBackup(labelled + data.CopyLabel + "\n"); is {
		t.Error("a copy counts")
	}
}

func TestNamesDependOnTheSegmentSize(t *testing.T) {
	for n, want := range map[naming]uint64{1 << 20: 4096 + 255, 16 << 20: 256 + 255, 1 << 30: 0} {
		if f, is := n.file("0000000300000001000000FF"); is != (want != 0) || is && f.Number != want {
			t.Errorf("with %d bytes: %v, %v", n, f, is)
		}
	}
}

func TestRecordBelongsToOneDatabase(t *testing.T) {
	for major, upgraded := range map[int]bool{15: false, 18: true} {
		m := memory{Major: 15, Led: 2, Record: archiving.Record{System: "1", Since: 2, Files: archiving.Set{{To: 9}}}}
		if m.identify("2", major); m.Upgraded != upgraded || m.Files != nil || m.Led != 0 {
			t.Errorf("with version %d: %+v", major, m)
		}
	}
}

func FuzzNamesAndBackups(f *testing.F) {
	for _, text := range []string{labelled, "00000003.history", "0000000300000001000000FF", "0000000300000001000000;F"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if _, is := naming(16 << 20).file(text); is && !archivable.MatchString(text) {
			t.Error("it passes for a file")
		}
		if b, is := parseBackup(text); is && b.Stop <= b.Start.LSN {
			t.Errorf("it passes for the backup %+v", b)
		}
	})
}
