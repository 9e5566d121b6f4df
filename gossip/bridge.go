package gossip

import (
	"bytes"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/internal/pace"
)

// bridgeKinds bounds the kinds of lines in a window.
const bridgeKinds = 128

// bridge is the io.Writer for memberlist's log. Each line starts with a level in
// brackets and is logged one level lower, because this package logs membership
// changes itself. Lines that unknown peers can cause are logged once a minute and
// kind.
//
// memberlist's goroutines continue for a moment after Shutdown. Their complaints
// after ended is closed are dropped.
type bridge struct {
	logger hclog.Logger
	ended  <-chan struct{} // nil: never

	mu    sync.Mutex
	since time.Time
	seen  map[string]bool
}

// Write logs one line.
func (b *bridge) Write(p []byte) (int, error) {
	select {
	case <-b.ended:
		return len(p), nil
	default:
	}
	level, text := splitLevel(string(bytes.TrimSpace(p)))
	if b.wants(level) && (level <= hclog.Debug || b.first(text)) {
		b.logger.Log(level, text)
	}
	return len(p), nil
}

func (b *bridge) wants(level hclog.Level) bool {
	return level >= b.logger.GetLevel()
}

// splitLevel removes the level from a line and returns the level for our log.
func splitLevel(line string) (hclog.Level, string) {
	word, rest, ok := strings.Cut(strings.TrimPrefix(line, "["), "] ")
	if !ok || !strings.HasPrefix(line, "[") {
		return hclog.Debug, line
	}
	rest = strings.TrimPrefix(rest, "memberlist: ")
	switch word {
	case "ERR", "ERROR":
		return hclog.Warn, rest
	case "WARN":
		return hclog.Info, rest
	case "INFO":
		return hclog.Debug, rest
	}
	return hclog.Trace, rest
}

// first reports whether a line is the first of its kind in the window. The kind is
// the text before the first digit or quote, after which there is an address, a name
// or foreign data.
func (b *bridge) first(text string) bool {
	kind := text
	if i := strings.IndexAny(text, "0123456789\""); i >= 0 {
		kind = text[:i]
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if now := time.Now(); b.seen == nil || now.Sub(b.since) >= pace.Memory {
		b.since, b.seen = now, make(map[string]bool)
	}
	if b.seen[kind] || len(b.seen) >= bridgeKinds {
		return false
	}
	b.seen[kind] = true
	return true
}
