package data

import "testing"

const sampleLabel = "START WAL LOCATION: 0/2000028 (file 0000000C0000000000000002)\nCHECKPOINT LOCATION: 0/2000060\n" +
	"BACKUP METHOD: streamed\nLABEL: nightly\nSTART TIMELINE: 12\n"

func TestCheckpointOfALabel(t *testing.T) {
	if at, timeline := labeledCheckpoint(sampleLabel); at != 0x2000060 || timeline != 12 {
		t.Errorf("the checkpoint is at %X on timeline %d", uint64(at), timeline)
	}
}

// A label that is cut names no other checkpoint or timeline.
func FuzzLabel(f *testing.F) {
	f.Add(sampleLabel, uint(len(sampleLabel)-2))
	f.Fuzz(func(t *testing.T, label string, cut uint) {
		labeledCheckpoint(label)
		if at, timeline := labeledCheckpoint(sampleLabel[:cut%uint(len(sampleLabel))]); at != 0 || timeline != 0 {
			t.Errorf("%d bytes give %X on timeline %d", cut, uint64(at), timeline)
		}
	})
}
