package blackbox

import (
	"bytes"
	"reflect"
	"slices"
	"testing"

	. "github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/config"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/logfile"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/testkit"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/winfs"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs/memfs"
	"github.com/aiondb/aiondb-ha/logstore"
	"github.com/aiondb/aiondb-ha/logstore/storetest"
)

func mustOpen(t testing.TB, dir string, opts ...Option) *Store {
	t.Helper()
	s, err := Open(dir, opts...)
	if err != nil {
		t.Fatalf("Open: %v", err)
	}
	return s
}

func TestConformance(t *testing.T) {
	storetest.Run(t, func(t testing.TB) logstore.Store { return mustOpen(t, t.TempDir()) })
	storetest.RunPersistent(t, func(t testing.TB, dir string) logstore.Store { return mustOpen(t, dir) })
	storetest.RunCrash(t, func(testing.TB) storetest.Machine { return machine{memfs.New()} })
}

// machine is a storetest.Machine with a simulated disk.
type machine struct{ fs *memfs.FS }

func (m machine) Open() (logstore.Store, error) {
	s, err := Open(memDir, onMem(m.fs))
	if err != nil {
		return nil, err
	}
	return s, nil
}

func (m machine) Ops() int      { return m.fs.Ops() }
func (m machine) Crashed() bool { return m.fs.Crashed() }

func (m machine) CrashAt(n int) {
	at := m.fs.Ops() + n
	m.fs.Hook = func(op memfs.Op) memfs.Verdict { return memfs.Verdict{Crash: op.N == at, Short: op.Len / 2} }
}

func (m machine) AfterCrash(seed uint64) storetest.Machine {
	if seed == 0 {
		return machine{m.fs.CrashClone(memfs.LoseEverything)}
	}
	return machine{m.fs.CrashClone(memfs.LoseRandomly(seed))}
}

// testRoom is the size of the preallocated space in tests. It is small, so that it
// is often used up, and not a whole number of sectors.
const testRoom = 1300

// onMem returns the option for a store on a simulated disk.
func onMem(fs vfs.FS) Option {
	return tune(func(o *config.Options) {
		o.FS, o.Room, o.Rules.Foreign = fs, testRoom, testkit.ForeignCommand
		if mem, is := fs.(*memfs.FS); is && mem.Windows {
			o.FS = winfs.New(fs, 0)
		}
	})
}

// inParts returns the option for a store on a simulated disk with parts of about
// that many bytes, of which few stay open; 0 means the default size.
func inParts(fs vfs.FS, bytes int64) Option {
	return tune(func(o *config.Options) {
		applyTo(o, onMem(fs))
		if bytes > 0 {
			o.PartBytes, o.LoadedParts = bytes, 2
		}
	})
}

// partSizes are the part sizes for tests that cover everything: one batch per part,
// a few batches, and all in one part.
var partSizes = []int64{1, 700, 0}

// tune returns an option that changes any setting. The parameter of an Option has a private type, which
// only reflection can name here.
func tune(change func(*config.Options)) Option {
	return reflect.MakeFunc(reflect.TypeFor[Option](), func(args []reflect.Value) []reflect.Value {
		change(args[0].Convert(reflect.TypeFor[*config.Options]()).Interface().(*config.Options))
		return nil
	}).Interface().(Option)
}

// applyTo reverses tune.
func applyTo(o *config.Options, opts ...Option) {
	for _, opt := range opts {
		reflect.ValueOf(opt).Call([]reflect.Value{reflect.ValueOf(o).Convert(reflect.TypeFor[Option]().In(0))})
	}
}

// sealedIn returns the sealed parts in a directory.
func sealedIn(t testing.TB, fs vfs.FS, dir string) []logfile.Part {
	t.Helper()
	files, err := logfile.List(fs, dir)
	if err != nil {
		t.Fatal(err)
	}
	return slices.DeleteFunc(files.All, func(p logfile.Part) bool { return !p.Sealed })
}

// writtenLen returns the length of the open part without its room.
func writtenLen(fs *memfs.FS) int64 { return int64(len(bytes.TrimRight(fs.Files()[memLog], " "))) }

// valuesOf returns the stable values of an open store.
func valuesOf(s *Store) map[string][]byte {
	values := map[string][]byte{}
	keys, _ := s.Keys()
	for _, key := range keys {
		values[string(key)], _ = s.Get(key)
	}
	return values
}
