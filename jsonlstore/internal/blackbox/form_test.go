package blackbox

import (
	"bytes"
	"regexp"
	"strings"
	"testing"

	. "github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/statefile"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs/memfs"
)

const savedWithCR = `{"index":1,"term":1,"command":"Noop"}` + "\r" + `{"index":2,"term":1,"command":"Noop"}` + "\r"

// refusesForm reports whether Verify finds a log that an editor has saved in another form. That is no damage, so
// Repair must then fail too, and change nothing.
func refusesForm(t *testing.T, fs *memfs.FS, opts ...Option) bool {
	t.Helper()
	opts = append(opts, onMem(fs))
	if _, err := Verify(memDir, opts...); err == nil || !strings.Contains(err.Error(), "convert it back") {
		return false
	}
	before := fs.Files()
	if _, err := Repair(memDir, RepairOptions{}, opts...); err == nil || !sameFiles(before, fs.Files()) {
		t.Fatalf("a log that needs a conversion is repaired: %v", err)
	}
	return true
}

// resavedState returns the state in a file that an editor has saved in another form, nil if there is none. Such a file
// still has the checksum of that state.
func resavedState(t *testing.T, text []byte) *statefile.State {
	t.Helper()
	loaded, err := statefile.Load(memWith(map[string][]byte{memState: text}), memState)
	if err != nil || loaded.St == nil {
		return nil
	}
	sum := regexp.MustCompile(`"crc": ("\w+")`).FindSubmatch(statefile.Encode(loaded.St))[1]
	if !loaded.St.Foreign && !bytes.Contains(bytes.ReplaceAll(text, []byte{0}, nil), sum) {
		t.Fatalf("%q is read as a state with the checksum %s", text, sum)
	}
	return loaded.St
}

func TestOnlyACRBehindAnEntryIsALineEnd(t *testing.T) {
	for log, converted := range map[string]bool{savedWithCR: true, `{"index":1,"te` + "\rm": false} {
		fs := memWith(map[string][]byte{memLog: []byte(log)})
		if refusesForm(t, fs) != converted {
			t.Errorf("%q: want a conversion: %v", log, converted)
		}
		s, err := Open(memDir, onMem(fs))
		if err == nil {
			err = s.Close()
		}
		if (err != nil && strings.Contains(err.Error(), "convert it back")) != converted {
			t.Errorf("%q: %v", log, err)
		}
	}
}
