package memfs

import (
	"maps"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
)

// Loss decides which unsynced changes survive a crash. Keep is called once per
// change, in the same order for the same history: for every sector of a write, for
// the growth of a file by a write, for every truncation, and for every change of a
// name.
type Loss interface{ Keep() bool }

type constant bool

func (c constant) Keep() bool { return bool(c) }

// LoseNothing simulates the end of the process, LoseEverything a power failure before any
// unsynced change reached the disk.
const (
	LoseNothing    = constant(true)
	LoseEverything = constant(false)
)

type random struct{ rng *rand.Rand }

func (r random) Keep() bool { return r.rng.IntN(2) == 0 }

// LoseRandomly keeps each change with a probability of one half.
func LoseRandomly(seed uint64) Loss { return random{rand.New(rand.NewPCG(seed, 1))} }

// Subset keeps the n-th change if bit n is set, and counts the changes in N.
type Subset struct {
	Bits uint64
	N    int
}

// Keep implements Loss.
func (s *Subset) Keep() bool {
	s.N++
	return s.Bits>>(s.N-1)&1 == 1
}

// CrashClone returns the file system as it may be after a power failure at this
// moment, without locks. m is unchanged.
func (m *FS) CrashClone(loss Loss) *FS {
	m.mu.Lock()
	defer m.mu.Unlock()
	names := make(map[string]*node, len(m.durable))
	for name, n := range m.durable {
		names[name] = n
	}
	for _, op := range m.pending {
		if loss.Keep() {
			apply(names, op)
		}
	}
	after := New()
	after.Windows = m.Windows
	clones := make(map[*node]*node)
	for _, name := range slices.Sorted(maps.Keys(names)) {
		n := names[name]
		if name != "/" && after.seen[parent(name)] == nil {
			continue // its directory was lost
		}
		c := clones[n]
		if c == nil {
			c = &node{dir: n.dir, perm: n.perm}
			if !n.dir {
				c.seen = n.crash(loss)
				c.durable = slices.Clone(c.seen)
			}
			clones[n] = c
		}
		after.seen[name], after.durable[name] = c, c
	}
	return after
}

func parent(name string) string {
	i := strings.LastIndexByte(name, '/')
	return name[:max(i, 1)]
}

// crash returns the content of a file after a power failure.
func (n *node) crash(loss Loss) []byte {
	data := slices.Clone(n.durable)
	for _, w := range n.writes {
		if w.data == nil {
			if loss.Keep() {
				data = w.apply(data)
			}
			continue
		}
		data = w.crash(data, loss)
	}
	return data
}

// crash applies the surviving sectors of a write. The length of the file is a
// separate change: the file may have grown although its last sectors were lost,
// which are then zeros, or it may end with the last surviving sector.
func (w write) crash(data []byte, loss Loss) []byte {
	end := w.at + int64(len(w.data))
	for from := w.at; from < end; {
		to := min(end, (from/vfs.SectorSize+1)*vfs.SectorSize)
		if loss.Keep() {
			data = write{at: from, data: w.data[from-w.at : to-w.at]}.apply(data)
		}
		from = to
	}
	if int64(len(data)) < end && loss.Keep() {
		data = append(data, make([]byte, end-int64(len(data)))...)
	}
	return data
}

// Restart simulates a new process on the same machine after a crash of the old one:
// unsynced changes are still visible, but not durable. It removes all locks and the
// hook, and counts operations from 1 again.
func (m *FS) Restart() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.crashed, m.ops, m.Hook = false, 0, nil
	clear(m.locks)
	m.handles = nil
	m.removeMarked()
}
