package jsonlstore

import (
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/codec"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/logfile"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/survey"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
	"github.com/aiondb/aiondb-ha/logstore"
)

// sealedPart is a sealed part of an open log. Its head never changes.
type sealedPart struct {
	logfile.Head
	path string

	loaded    atomic.Pointer[loadedPart] // nil: not in the cache
	used      atomic.Int64               // time of the last read, by the clock of its partCache
	gone      bool                       // no longer in the log; guarded by partCache.mu
	rechecked bool                       // completely read because of a bad line; guarded by partCache.mu
	badIndex  bool                       // its index file is wrong; guarded by partCache.mu
}

// loadedPart is the index and the open file of a part.
type loadedPart struct {
	*logfile.Index
	file vfs.File
}

// maxLoadedParts is the maximum number of sealed parts with an open file and an
// index in memory.
const maxLoadedParts = 32

// partCache contains the most recently read sealed parts. If a part is evicted
// during a read, the read fails because the file is closed, and loads it again.
type partCache struct {
	fs     vfs.FS
	dir    string
	logger hclog.Logger
	rules  codec.Rules
	limit  int

	clock  atomic.Int64 // incremented for every loaded part
	mu     sync.Mutex   // never held during a sync
	loaded []*sealedPart
	closed bool
}

// get returns a part, and loads it if necessary. The error wraps fs.ErrClosed if
// the part is no longer in the log.
func (c *partCache) get(p *sealedPart) (*loadedPart, error) {
	if now := c.clock.Load(); p.used.Load() != now {
		p.used.Store(now)
	}
	if l := p.loaded.Load(); l != nil {
		return l, nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if p.gone || c.closed {
		return nil, fs.ErrClosed
	}
	if l := p.loaded.Load(); l != nil {
		return l, nil
	}
	x, err := c.index(p)
	if err != nil {
		return nil, err
	}
	file, err := c.fs.Open(p.path)
	if err != nil {
		return nil, fmt.Errorf("opening %s: %w", p.path, err)
	}
	l := &loadedPart{x, file}
	c.add(p, l)
	return l, nil
}

const unusableIndexWarning = "reading a sealed part of the log, because its index file is unusable"

// index reads the index file of a part. If the file is unusable, it reads the part.
func (c *partCache) index(p *sealedPart) (*logfile.Index, error) {
	if p.badIndex {
		return c.scan(p)
	}
	x, err := logfile.LoadIndex(c.fs, c.dir, p.First)
	if err == nil && (x.Count != p.Count || x.Bytes != p.Bytes) {
		err = fmt.Errorf("%w: it has changed", logfile.ErrBadIndex)
	}
	if !logfile.Unusable(err) {
		return x, err
	}
	c.logger.Warn(unusableIndexWarning, "part", p.path, "error", err)
	return c.scan(p)
}

// scan builds the index from the part, which was valid when the store was opened.
func (c *partCache) scan(p *sealedPart) (*logfile.Index, error) {
	x, err := survey.ScanPart(c.fs, logfile.Part{Path: p.path, First: p.First, Sealed: true}, c.rules)
	if err == nil && x.Count != p.Count {
		err = &logstore.CorruptionError{
			File: p.path, Offset: x.Bytes, Index: x.Last() + 1, Advice: logfile.Advice,
			Reason: fmt.Sprintf("it ends with index %d, but ended with index %d before", x.Last(), p.Last()),
		}
	}
	return x, err
}

// add adds a loaded part and evicts the oldest if necessary. The caller holds mu.
func (c *partCache) add(p *sealedPart, l *loadedPart) {
	p.used.Store(c.clock.Add(1))
	p.loaded.Store(l)
	c.loaded = append(c.loaded, p)
	if len(c.loaded) <= c.limit {
		return
	}
	oldest := slices.MinFunc(c.loaded, func(a, b *sealedPart) int { return int(a.used.Load() - b.used.Load()) })
	c.unload(oldest)
}

// unload removes a part from the cache and closes its file. The caller holds mu.
func (c *partCache) unload(p *sealedPart) {
	l := p.loaded.Swap(nil)
	if l == nil {
		return
	}
	c.loaded = slices.DeleteFunc(c.loaded, func(other *sealedPart) bool { return other == p })
	if err := l.file.Close(); err != nil {
		c.logger.Warn("closing a sealed part of the log", "part", p.path, "error", err)
	}
}

// put adds a part that was just sealed, with the file that is already open.
func (c *partCache) put(p *sealedPart, l *loadedPart) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.add(p, l)
}

// drop removes a part that is no longer in the log.
func (c *partCache) drop(p *sealedPart) {
	c.mu.Lock()
	defer c.mu.Unlock()
	p.gone = true
	c.unload(p)
}

// recheck is called if l has no valid line for an entry. It reads the whole part,
// once per part, and reports whether the index was wrong. Then the caller must try
// again.
func (c *partCache) recheck(p *sealedPart, l *loadedPart) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if p.rechecked || p.gone || c.closed {
		return p.loaded.Load() != l // replaced by another goroutine
	}
	p.rechecked = true
	x, err := c.scan(p)
	if err != nil || p.loaded.Load() != l || slices.Equal(x.Starts.Short, l.Starts.Short) &&
		slices.Equal(x.Starts.Long, l.Starts.Long) {
		return false
	}
	c.logger.Warn("the index file of a sealed part of the log is wrong", "part", p.path)
	p.badIndex = true
	p.loaded.Store(&loadedPart{x, l.file})
	return true
}

// close closes all files and rejects further reads.
func (c *partCache) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed = true
	for _, p := range slices.Clone(c.loaded) {
		c.unload(p)
	}
}
