package blackbox

import (
	"runtime"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs/memfs"
)

// slowFS blocks syncs until they are released.
type slowFS struct {
	vfs.FS
	gate   chan struct{}  // a sync waits for it; nil: no waiting
	onRead func(at int64) // called before each read; nil: nothing
}

func (s *slowFS) OpenReadWrite(name string) (vfs.File, error) {
	f, err := s.FS.OpenReadWrite(name)
	return slowFile{f, s}, err
}

type slowFile struct {
	vfs.File
	fs *slowFS
}

func (f slowFile) Sync() error {
	if f.fs.gate != nil {
		<-f.fs.gate
	}
	return f.File.Sync()
}

func (f slowFile) ReadAt(p []byte, at int64) (int, error) {
	if f.fs.onRead != nil {
		f.fs.onRead(at)
	}
	return f.File.ReadAt(p, at)
}

// TestReaderOvertakenByTruncation replaces the last entries just before a reader
// reads their bytes. The reader must not return entries that are not durable yet.
func TestReaderOvertakenByTruncation(t *testing.T) {
	mem := memfs.New()
	if err := mustOpen(t, memDir, onMem(mem)).Close(); err != nil {
		t.Fatal(err)
	}
	fs := &slowFS{FS: mem}
	s := mustOpen(t, memDir, onMem(fs))
	for i := range uint64(4) {
		if err := s.StoreLog(&raft.Log{Index: i + 1, Data: []byte("old")}); err != nil {
			t.Fatal(err)
		}
	}
	from := int64(lineEnd(mem.Files()[memLog], 2))
	stored := make(chan error, 1)
	fs.onRead = func(at int64) {
		if at != from {
			return
		}
		fs.onRead = nil
		if err := s.DeleteRange(3, 4); err != nil {
			t.Error(err)
		}
		before := mem.Ops()
		fs.gate = make(chan struct{})
		go func() { stored <- s.StoreLog(&raft.Log{Index: 3, Data: []byte("new")}) }()
		for mem.Ops() == before { // until it is written, which needs no time
			runtime.Gosched()
		}
	}
	var l raft.Log
	if err := s.GetLog(3, &l); err != raft.ErrLogNotFound { //nolint:errorlint // Raft compares by identity
		t.Errorf("GetLog = %+v, %v", l, err)
	}
	close(fs.gate)
	if err := <-stored; err != nil {
		t.Fatal(err)
	}
	if err := s.GetLog(3, &l); err != nil || string(l.Data) != "new" {
		t.Errorf("GetLog = %+v, %v", l, err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
}

// TestReaderOvertakenByRewrite moves the log to another file just before a reader
// reads the bytes.
func TestReaderOvertakenByRewrite(t *testing.T) {
	mem := memfs.New()
	if err := mustOpen(t, memDir, onMem(mem)).Close(); err != nil {
		t.Fatal(err)
	}
	fs := &slowFS{FS: mem}
	s := mustOpen(t, memDir, onMem(fs))
	defer s.Close()
	for i := range uint64(4) {
		if err := s.StoreLog(&raft.Log{Index: i + 1, Data: []byte{'a' + byte(i)}}); err != nil {
			t.Fatal(err)
		}
	}
	fs.onRead = func(int64) {
		fs.onRead = nil
		if err := s.DeleteRange(1, 2); err != nil {
			t.Error(err)
		}
	}
	var l raft.Log
	if err := s.GetLog(4, &l); err != nil || string(l.Data) != "d" {
		t.Errorf("GetLog = %+v, %v", l, err)
	}
}
