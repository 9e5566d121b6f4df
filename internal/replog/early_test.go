package replog

import (
	"errors"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/hashicorp/raft"
)

// A replica gets a record while the primary's disk is slow. If that write fails, no other record takes its LSN.
func TestSendEarly(t *testing.T) {
	for _, result := range []error{nil, syscall.ENOSPC} {
		g, release := newGroup(t, 3), make(chan error)
		var slow atomic.Bool
		g.tune = func(c *Config) {
			if c.SendEarly = true; c.NodeID != 1 {
				return
			}
			c.disk = faultyDisk(func(logs []*raft.Log, store func([]*raft.Log) error) error {
				if slow.Swap(false) {
					if err := <-release; err != nil {
						return err
					}
				}
				return store(logs)
			})
		}
		g.start(1, 2, 3)
		g.promote(1, 1)
		g.follow(1, 1, 2, 3)
		before := g.put(1, "k", "v").LSN
		slow.Store(true)
		put := make(chan error, 1)
		go func() {
			_, err := g.dbs[1].Put(g.ctx(), "k", []byte("w"))
			put <- err
		}()
		eventually(t, func() string {
			g.dbs[1].mu.Lock()
			defer g.dbs[1].mu.Unlock()
			acked := g.dbs[1].primacy.acked
			return map[bool]string{false: "the acks of both replicas"}[min(acked[2], acked[3]) > before]
		})
		if commit := g.dbs[1].Status().CommitLSN; commit != before {
			t.Errorf("LSN %d is committed before the primary has flushed it", commit)
		}
		release <- result
		if err := <-put; (err == nil) != (result == nil) || err != nil && !errors.Is(err, ErrUnknownOutcome) {
			t.Fatalf("after %v: %v", result, err)
		}
		if _, err := g.dbs[1].primary(); (err == nil) != (result == nil) {
			t.Errorf("after %v the primacy has the error %v", result, err)
		}
	}
}

// A record may be committed and applied before the primary's writer has seen the end of its own flush.
func TestWriteThatIsAppliedFirstIsAnswered(t *testing.T) {
	g := newGroup(t, 1)
	g.start(1)
	g.promote(1, 1)
	db, before := g.dbs[1], g.put(1, "k", "v").LSN
	w := &write{rec: Record{change: changeOf("k", "w")}, done: make(chan struct{})}
	db.mu.Lock()
	p := db.primacy
	db.applied, p.unflushed = before+1, 1 // as if the applier had run in between
	db.mu.Unlock()
	p.flush([]*write{w})
	select {
	case <-w.done:
	default:
		t.Error("the write waits although it is applied")
	}
}
