package blackbox

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	. "github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/codec"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/fileutil"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/statefile"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs/memfs"
	"github.com/aiondb/aiondb-ha/logstore"
)

func itoa(n int) string { return strconv.Itoa(n) }

// tree returns every file below dir with its bytes, mode and time.
func tree(t *testing.T, dir string) map[string]string {
	t.Helper()
	files := make(map[string]string)
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		files[path] = info.Mode().String()
		if d.Type().IsRegular() {
			text, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			files[path] += info.ModTime().String() + string(text)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

// checkRefused fails the test unless Open returns the expected error, in one line, and
// changes nothing below root.
func checkRefused(t *testing.T, root, dir string, is error, says ...string) {
	t.Helper()
	before := tree(t, root)
	s, err := Open(dir)
	if err == nil {
		s.Close()
		t.Fatal("Open succeeded")
	}
	if is != nil && !errors.Is(err, is) {
		t.Errorf("Open: %v; want %v", err, is)
	}
	if strings.Contains(err.Error(), "\n") {
		t.Errorf("more than one line: %v", err)
	}
	for _, want := range says {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("%q does not contain %q", err, want)
		}
	}
	if after := tree(t, root); !maps.Equal(before, after) {
		t.Errorf("the failed Open changed\n%q\nto\n%q", before, after)
	}
}

func TestOpenMakesTheDirectory(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "a", "b", "node-1")
	s := mustOpen(t, dir)
	if err := s.StoreLog(&raft.Log{Index: 1}); err != nil {
		t.Fatal(err)
	}
	if err := s.SetUint64([]byte("CurrentTerm"), 1); err != nil {
		t.Fatal(err)
	}
	if err := s.DeleteRange(1, 1); err != nil {
		t.Fatal(err)
	}
	for _, d := range []string{dir, filepath.Dir(dir)} {
		if info, err := os.Stat(d); err != nil || info.Mode().Perm() != 0o700 {
			t.Errorf("%s: %v, %v", d, info.Mode(), err)
		}
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, e := range entries {
		names = append(names, e.Name())
		if info, err := e.Info(); err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("%s: %v, %v", e.Name(), info.Mode(), err)
		}
	}
	if want := []string{LockFile, LogFile, StateFile, StateFile + fileutil.TempSuffix}; !slices.Equal(names,
		slices.Sorted(slices.Values(want))) {
		t.Errorf("files %q", names)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
}

// neighborFS is a file system on which another node creates the same directories just before
// this one.
type neighborFS struct {
	vfs.FS
	made []string
}

func (n *neighborFS) Mkdir(name string, perm fs.FileMode) error {
	if err := n.FS.Mkdir(name, perm); err != nil {
		return err
	}
	n.made = append(n.made, name)
	return n.FS.Mkdir(name, perm)
}

// Nodes that start at the same time may share a parent directory that does not exist yet.
func TestNodesStartTogether(t *testing.T) {
	neighbor := &neighborFS{FS: memfs.New()}
	dir := filepath.Join(memDir, "shared", "node-1")
	if err := mustOpen(t, dir, onMem(neighbor)).Close(); err != nil {
		t.Fatal(err)
	}
	if !slices.Contains(neighbor.made, dir) {
		t.Errorf("the other node created only %q", neighbor.made)
	}
}

func TestDirectoryInUse(t *testing.T) {
	dir := t.TempDir()
	s := mustOpen(t, dir)
	if err := s.StoreLog(&raft.Log{Index: 1}); err != nil {
		t.Fatal(err)
	}
	checkRefused(t, dir, dir, logstore.ErrInUse, dir, fmt.Sprintf("pid %d", os.Getpid()), "stop it first")
	var inUse *logstore.InUseError
	if _, err := Open(dir); !errors.As(err, &inUse) || inUse.Dir != dir || inUse.Holder != fmt.Sprintf("pid %d",
		os.Getpid()) {
		t.Errorf("Open: %v", err)
	}
	if err := s.StoreLog(&raft.Log{Index: 2}); err != nil {
		t.Errorf("the store that has the directory open was affected: %v", err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	s = mustOpen(t, dir)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
}

func TestDirectoryThatCannotBeUsed(t *testing.T) {
	root := t.TempDir()
	file := filepath.Join(root, "file")
	if err := os.WriteFile(file, []byte("x"), 0o600); err != nil {
		t.Fatal(err)
	}
	checkRefused(t, root, file, nil, file, "not a directory")
	checkRefused(t, root, filepath.Join(file, "below"), nil, "below")
	// The first page of a bbolt database, up to its magic number.
	bolt := filepath.Join(root, "raft.db")
	page := append(make([]byte, 16), 0xed, 0xda, 0x0c, 0xed)
	if err := os.WriteFile(bolt, page, 0o600); err != nil {
		t.Fatal(err)
	}
	checkRefused(t, root, bolt, nil, "raft-boltdb",
		"`aiondb-ha log migrate --from boltdb:"+bolt+" --to jsonl:"+filepath.Join(root, "raft")+"`")
	if _, err := Open(""); err == nil {
		t.Error("a directory without a name was opened")
	}
	// The log is a directory: Open fails after it has created the directories.
	dir := filepath.Join(root, "dir")
	if err := os.MkdirAll(filepath.Join(dir, LogFile), 0o700); err != nil {
		t.Fatal(err)
	}
	checkRefused(t, root, dir, nil, "cannot write")
	if os.Getuid() == 0 {
		return // root ignores permissions
	}
	locked := filepath.Join(root, "locked")
	if err := os.Mkdir(locked, 0o500); err != nil {
		t.Fatal(err)
	}
	checkRefused(t, root, locked, fs.ErrPermission, locked, "cannot write")
	checkRefused(t, root, filepath.Join(locked, "new"), fs.ErrPermission, "cannot write")
}

func TestCorruptStateIsRefused(t *testing.T) {
	for name, text := range map[string]string{
		"empty":                  "",
		"zeros":                  "\x00\x00\x00\x00",
		"cut off":                `{"current_term": 3, "voted_`,
		"not an object":          `[3]`,
		"no term":                `{"voted_for": 2, "commit_index": 1}`,
		"no commit index":        `{"current_term": 3, "voted_for": 2}`,
		"term is text":           `{"current_term": "3", "voted_for": 2, "commit_index": 1}`,
		"term is null":           `{"current_term": null, "voted_for": 2, "commit_index": 1}`,
		"term is negative":       `{"current_term": -3, "voted_for": 2, "commit_index": 1}`,
		"term is a fraction":     `{"current_term": 3.5, "voted_for": 2, "commit_index": 1}`,
		"term is too large":      `{"current_term": 18446744073709551616, "voted_for": 2, "commit_index": 1}`,
		"vote is text":           `{"current_term": 3, "voted_for": "2", "commit_index": 1}`,
		"term stands twice":      `{"current_term": 3, "current_term": 4, "voted_for": 2, "commit_index": 1}`,
		"further fields, no crc": `{"current_term": 3, "voted_for": 2, "commit_index": 1, "last_vote_term": 3}`,
		"wrong crc": "{\n  \"current_term\": 3,\n  \"voted_for\": 2,\n  \"commit_index\": 1,\n" +
			"  \"crc\": \"00000000\"\n}\n",
		"two objects": `{"current_term": 3, "voted_for": 2, "commit_index": 1}{}`,
		"not UTF-8":   "{\"current_term\": 3, \"voted_for\": 2, \"commit_index\": 1, \"\xff\": 1}",
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			path := filepath.Join(dir, StateFile)
			if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
			checkRefused(t, dir, dir, logstore.ErrCorrupt, path, "is damaged", "restore a good copy")
		})
	}
}

// TestEveryDamagedByteOfTheStateIsFound checks that no damaged byte leads to a wrong term
// or vote.
func TestEveryDamagedByteOfTheStateIsFound(t *testing.T) {
	st := &statefile.State{Values: map[string][]byte{"other": []byte("value"), logstore.KeyLastVoteCand: []byte("1@a")},
		Commit: 4, First: 3, Cut: new(uint64)}
	statefile.PutUint64(st.Values, logstore.KeyCurrentTerm, 12)
	statefile.PutUint64(st.Values, logstore.KeyLastVoteTerm, 12)
	text := statefile.Encode(st)
	for at := range text {
		for _, change := range []byte{1, 0x20, 0x80} {
			bad := slices.Clone(text)
			bad[at] ^= change
			got, err := statefile.Decode(bad)
			if err == nil && (got.Foreign || !maps.EqualFunc(got.Values, st.Values, slices.Equal[[]byte]) ||
				got.Commit != 4 || got.First != 3 || got.Cut == nil || *got.Cut != 0) {
				t.Fatalf("byte %d changed from %q to %q was read as %q", at, text[at], bad[at], got.Values)
			}
		}
		if at < len(text)-1 { // the file is complete without its newline
			if _, err := statefile.Decode(text[:at]); err == nil {
				t.Fatalf("the first %d bytes were accepted as a state", at)
			}
		}
	}
}

func TestStateFormat(t *testing.T) {
	dir := t.TempDir()
	s := mustOpen(t, dir)
	for _, err := range []error{
		s.StageCommitIndex(1),
		s.StoreLog(&raft.Log{Index: 1, Term: 1}),
		s.SetUint64([]byte("CurrentTerm"), 7),
		s.SetUint64([]byte("LastVoteTerm"), 7),
		s.Set([]byte("LastVoteCand"), []byte("2@10.0.0.2:7600")),
		s.Set([]byte("key"), []byte("value")),
		s.Set([]byte("a"), nil),
		s.Set([]byte("config"), []byte(`{"a":1}`)),
		s.SetUint64([]byte("number"), 5),
		s.Set([]byte{0xff}, []byte("x")),
		s.Close(),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	text, err := os.ReadFile(filepath.Join(dir, StateFile))
	if err != nil {
		t.Fatal(err)
	}
	const want = `{
  "current_term": 7,
  "voted_for": 2,
  "commit_index": 1,
  "last_vote_term": 7,
  "last_vote_cand": {"text":"2@10.0.0.2:7600"},
  "values": {
    "a": {"text":""},
    "config": {"json":{"a":1}},
    "key": {"text":"value"},
    "number": {"base64":"AAAAAAAAAAU="}
  },
  "stable": {
    "/w==": "eA=="
  },
  "crc": "CRC"
}
`
	got := regexp.MustCompile(`"crc": "[0-9a-f]{8}"`).ReplaceAllString(string(text), `"crc": "CRC"`)
	if strings.TrimRight(got, " \n") != strings.TrimRight(want, "\n") || len(text) != statefile.PadBytes {
		t.Errorf("got %s\nwant %s", got, want)
	}
}

// TestEarlierVersionsState opens a state file in which all values are base64.
func TestEarlierVersionsState(t *testing.T) {
	st, err := statefile.Decode([]byte(`{
  "current_term": 7,
  "voted_for": 2,
  "commit_index": 1,
  "last_vote_term": 7,
  "last_vote_cand": "MkAxMC4wLjAuMjo3NjAw",
  "stable": {
    "YQ==": "",
    "a2V5": "dmFsdWU="
  },
  "crc": "42dc0a03"
}
`))
	if err != nil {
		t.Fatal(err)
	}
	want := map[string][]byte{"a": nil, "key": []byte("value"), "LastVoteCand": []byte("2@10.0.0.2:7600")}
	statefile.PutUint64(want, "CurrentTerm", 7)
	statefile.PutUint64(want, "LastVoteTerm", 7)
	if !maps.EqualFunc(st.Values, want, bytes.Equal) {
		t.Errorf("got %q, want %q", st.Values, want)
	}
}

// TestEqualValueIsNotWritten checks that setting an unchanged value needs no sync.
func TestEqualValueIsNotWritten(t *testing.T) {
	dir := t.TempDir()
	s := mustOpen(t, dir)
	defer s.Close()
	if err := s.SetUint64([]byte("CurrentTerm"), 7); err != nil {
		t.Fatal(err)
	}
	before, err := os.Stat(filepath.Join(dir, StateFile))
	if err != nil {
		t.Fatal(err)
	}
	if err := s.SetUint64([]byte("CurrentTerm"), 7); err != nil {
		t.Fatal(err)
	}
	after, err := os.Stat(filepath.Join(dir, StateFile))
	if err != nil || !os.SameFile(before, after) {
		t.Errorf("the file was replaced: %v", err)
	}
}

func TestTooLargeEntryIsRefused(t *testing.T) {
	dir := t.TempDir()
	s := mustOpen(t, dir, WithMaxEntrySize(1000))
	fits := &raft.Log{Index: 1, Data: make([]byte, 600), Extensions: make([]byte, 400)}
	if err := s.StoreLog(fits); err != nil {
		t.Fatal(err)
	}
	err := s.StoreLogs([]*raft.Log{{Index: 2}, {Index: 3, Data: make([]byte, 1001)}})
	var large *logstore.TooLargeError
	if !errors.Is(err, logstore.ErrTooLarge) || !errors.As(err, &large) || large.SizeBytes != 1001 || large.Limit != 1000 {
		t.Fatalf("StoreLogs: %v", err)
	}
	if last, _ := s.LastIndex(); last != 1 {
		t.Fatalf("LastIndex = %d", last)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	s = mustOpen(t, dir, WithMaxEntrySize(1000))
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(dir, WithMaxEntrySize(-1)); err == nil {
		t.Error("a negative limit was accepted")
	}
}

// TestBlanks checks that spaces between, before and after the lines are not part of the
// log.
func TestBlanks(t *testing.T) {
	dir := t.TempDir()
	var text string
	for i := range 3 {
		text += "\n  \t\r\n" + strings.TrimSuffix(string(codec.AppendLine(nil, &raft.Log{Index: uint64(i) + 5, Term: 1}, 0,
			0)), "\n") + " \t \r\n" + strings.Repeat(" ", 600)
	}
	if err := os.WriteFile(filepath.Join(dir, LogFile), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		s := mustOpen(t, dir)
		last, err := s.LastIndex()
		if err != nil || last < 7 {
			t.Fatal(last, err)
		}
		for i := uint64(5); i <= last; i++ {
			var l raft.Log
			if err := s.GetLog(i, &l); err != nil || l.Index != i {
				t.Fatalf("GetLog(%d) = %+v, %v", i, l, err)
			}
		}
		if err := s.StoreLog(&raft.Log{Index: last + 1}); err != nil {
			t.Fatal(err)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

func TestVerifyAndCat(t *testing.T) {
	dir := t.TempDir()
	if _, err := Verify(dir); err == nil {
		t.Error("Verify of an empty directory")
	}
	s := mustOpen(t, dir)
	for _, logs := range [][]*raft.Log{{{Index: 3, Term: 1}, {Index: 4, Term: 1}},
		{{Index: 5, Term: 2, Data: []byte(`"Noop"`)}}} {
		if err := s.StoreLogs(logs); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.SetUint64([]byte("CurrentTerm"), 2); err != nil {
		t.Fatal(err)
	}
	r, err := Verify(dir) // next to the open store
	if err != nil || !r.OK() || r.Entries != 3 || r.First != 3 || r.Last != 5 || r.Torn != nil ||
		r.State.CurrentTerm != 2 || r.Lines != 3 ||
		!slices.Equal(r.Terms, []TermSpan{{Term: 1, First: 3, Last: 4}, {Term: 2, First: 5, Last: 5}}) {
		t.Errorf("Verify: %+v, %v", r, err)
	}
	path := filepath.Join(dir, LogFile)
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	// An interrupted write at the end, and damage in the middle.
	bad := bytes.TrimRight(text, " ")
	bad[strings.Index(string(text), "\n")+30] ^= 1
	bad = append(bad, `{"index":6,"te`...)
	if err := os.WriteFile(path, bad, 0o600); err != nil {
		t.Fatal(err)
	}
	before := tree(t, dir)
	r, err = Verify(dir)
	if err != nil || r.OK() || r.DamageCount != 1 || r.Damage[0].Line != 2 || r.Damage[0].Index != 4 ||
		r.Torn == nil || r.Torn.Line != 4 || r.Torn.Bytes != 14 {
		t.Errorf("Verify: %+v, %v", r, err)
	}
	var got []uint64
	var errs int
	for l, err := range Cat(dir) {
		if err != nil {
			if !errors.Is(err, logstore.ErrCorrupt) {
				t.Error(err)
			}
			errs++
			continue
		}
		got = append(got, l.Index)
	}
	if !slices.Equal(got, []uint64{3, 5}) || errs != 1 {
		t.Errorf("Cat: %v, %d errors", got, errs)
	}
	for range Cat(dir) {
		break
	}
	for _, err := range Cat(filepath.Join(dir, "nowhere")) {
		if !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("Cat: %v", err)
		}
	}
	if after := tree(t, dir); !maps.Equal(before, after) {
		t.Error("Verify or Cat changed something")
	}
}
