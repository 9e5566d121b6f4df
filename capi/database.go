//go:build linux && cgo

package main

/*
#include <stdlib.h>
#include "aiondb_ha.h"
#include "signals.h"

enum { REASON_SIZE = 512 };

// call_memory is an aha_call with what it points to.
typedef struct {
	aha_call call;
	uint32_t canceled;
	char reason[REASON_SIZE];
} call_memory;

static inline call_memory *new_call(int64_t timeout_ns) {
	call_memory *m = calloc(1, sizeof *m);
	if (m) m->call = (aha_call){timeout_ns, &m->canceled, m->reason, sizeof m->reason};
	return m;
}

static inline int64_t after_callback(int64_t result) {
	reset_signal_mask();
	return result;
}

static inline int call_position(const aha_config *c, aha_call *call, uint64_t *timeline, uint64_t *lsn) {
	return after_callback(c->position(c->ctx, call, timeline, lsn));
}
static inline int call_fence(const aha_config *c, aha_call *call, uint64_t epoch) {
	return after_callback(c->fence(c->ctx, call, epoch));
}
static inline int call_promote(const aha_config *c, aha_call *call, const aha_promotion *p) {
	return after_callback(c->promote(c->ctx, call, p));
}
static inline int call_demote(const aha_config *c, aha_call *call, const aha_demotion *d) {
	return after_callback(c->demote(c->ctx, call, d));
}
static inline int call_stop_writes(const aha_config *c, aha_call *call) {
	return after_callback(c->stop_writes(c->ctx, call));
}
static inline void call_resume_writes(const aha_config *c) {
	c->resume_writes(c->ctx);
	reset_signal_mask();
}
static inline int64_t call_write_in_flight(const aha_config *c) { return after_callback(c->write_in_flight(c->ctx)); }
*/
import "C"

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	ha "github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/protocol"
)

// database drives the database of the embedding program through its callbacks.
type database struct {
	handle    C.aha_node
	config    *C.aha_config
	promotion atomic.Pointer[ha.Promotion] // the last one; nil before the first

	mu      sync.Mutex
	idle    sync.Cond // on mu: running is 0
	running int       // callbacks in progress
	ended   bool      // no callback may begin any more
}

// errEnded is the error of callbacks after end.
var errEnded = errors.New("the node is closed")

// begin reports whether a callback may begin. If so, the caller calls done after it.
func (d *database) begin() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.ended {
		return false
	}
	d.running++
	return true
}

func (d *database) done() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.running--; d.running == 0 {
		d.idle.Broadcast()
	}
}

// end returns when no callback runs, and none begins after it. A node that closes does not wait
// for callbacks that hang, but the program frees the memory that they use.
func (d *database) end() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.ended = true
	for d.running > 0 {
		d.idle.Wait()
	}
}

// newDatabase returns the database behind the callbacks in d. The optional callbacks decide
// which optional interfaces it implements.
func newDatabase(d *database) ha.Database {
	stops, watches := d.config.stop_writes != nil, d.config.write_in_flight != nil
	switch {
	case stops && watches:
		return struct {
			*database
			ha.WriteStopper
			ha.WriteWatcher
		}{d, stopper{d}, watcher{d}}
	case stops:
		return struct {
			*database
			ha.WriteStopper
		}{d, stopper{d}}
	case watches:
		return struct {
			*database
			ha.WriteWatcher
		}{d, watcher{d}}
	}
	return d
}

// call makes the arguments of a callback that come from ctx, calls it, and returns the error
// for its code.
func (d *database) call(ctx context.Context, name string, callback func(*C.aha_call) C.int) error {
	if !d.begin() {
		return errEnded
	}
	defer d.done()
	timeout := C.int64_t(-1)
	if deadline, ok := ctx.Deadline(); ok {
		timeout = C.int64_t(max(time.Until(deadline), 0))
	}
	m := C.new_call(timeout)
	if m == nil {
		return fmt.Errorf("call %s: out of memory", name)
	}
	told := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		atomic.StoreUint32((*uint32)(&m.canceled), 1)
		close(told)
	})
	defer func() {
		if !stop() {
			<-told // the function above uses m
		}
		C.free(unsafe.Pointer(m))
	}()
	code := callback(&m.call)
	if code == C.AHA_OK {
		return nil
	}
	m.reason[len(m.reason)-1] = 0 // in case the callback has written to the end
	return callbackError(name, code, C.GoString(&m.reason[0]))
}

// callbackError returns the error for the code and the reason of a callback.
func callbackError(name string, code C.int, reason string) error {
	if reason == "" {
		reason = fmt.Sprintf("the database returned code %d", code)
	}
	err := errors.New(reason)
	switch code {
	case C.AHA_STARTING:
		err = fmt.Errorf("%w: %s", ha.ErrStarting, reason)
	case C.AHA_NOT_PRIMARY:
		err = fmt.Errorf("%w: %s", ha.ErrNotPrimary, reason)
	}
	return fmt.Errorf("%s: %w", name, err)
}

// Position implements ha.Database.
func (d *database) Position(ctx context.Context) (protocol.Position, error) {
	var timeline, lsn C.uint64_t
	err := d.call(ctx, "position", func(c *C.aha_call) C.int { return C.call_position(d.config, c, &timeline, &lsn) })
	if err != nil {
		return protocol.Position{}, err
	}
	return protocol.Position{Timeline: protocol.Epoch(timeline), LSN: protocol.LSN(lsn)}, nil
}

// Fence implements ha.Database.
func (d *database) Fence(ctx context.Context, epoch protocol.Epoch) error {
	return d.call(ctx, "fence", func(c *C.aha_call) C.int { return C.call_fence(d.config, c, C.uint64_t(epoch)) })
}

// Promote implements ha.Database.
func (d *database) Promote(ctx context.Context, p ha.Promotion) error {
	d.promotion.Store(&p)
	var pinned runtime.Pinner
	defer pinned.Unpin()
	lineage, segments := segments(&pinned, p.Lineage)
	nodes := unsafe.SliceData(p.Quorum.Nodes)
	if nodes != nil {
		pinned.Pin(nodes)
	}
	arg := C.aha_promotion{
		node: d.handle, epoch: C.uint64_t(p.Epoch),
		lineage: lineage, lineage_size: segments,
		quorum_nodes:      (*C.uint64_t)(nodes),
		quorum_nodes_size: C.size_t(len(p.Quorum.Nodes)),
		quorum_copies:     C.size_t(p.Quorum.Copies),
	}
	return d.call(ctx, "promote", func(c *C.aha_call) C.int { return C.call_promote(d.config, c, &arg) })
}

// Demote implements ha.Database.
func (d *database) Demote(ctx context.Context, to ha.Demotion) error {
	var pinned runtime.Pinner
	defer pinned.Unpin()
	lineage, segments := segments(&pinned, to.Lineage)
	address := C.CString(to.Address)
	defer C.free(unsafe.Pointer(address))
	arg := C.aha_demotion{
		epoch: C.uint64_t(to.Epoch), primary: C.uint64_t(to.Primary), address: address,
		lineage: lineage, lineage_size: segments,
	}
	if to.Established {
		arg.established = 1
	}
	return d.call(ctx, "demote", func(c *C.aha_call) C.int { return C.call_demote(d.config, c, &arg) })
}

// segments returns l as an array for C, without a copy.
func segments(pinned *runtime.Pinner, l protocol.Lineage) (*C.aha_segment, C.size_t) {
	first := unsafe.SliceData(l)
	if first != nil {
		pinned.Pin(first)
	}
	return (*C.aha_segment)(unsafe.Pointer(first)), C.size_t(len(l))
}

// Both types are two words in the same order. These lines do not compile if their sizes differ.
var (
	_ [unsafe.Sizeof(protocol.Segment{}) - C.sizeof_aha_segment]struct{}
	_ [C.sizeof_aha_segment - unsafe.Sizeof(protocol.Segment{})]struct{}
)

// stopper implements ha.WriteStopper.
type stopper struct{ d *database }

func (s stopper) StopWrites(ctx context.Context) error {
	return s.d.call(ctx, "stop_writes", func(c *C.aha_call) C.int { return C.call_stop_writes(s.d.config, c) })
}

func (s stopper) ResumeWrites() {
	if s.d.begin() {
		defer s.d.done()
		C.call_resume_writes(s.d.config)
	}
}

// watcher implements ha.WriteWatcher.
type watcher struct{ d *database }

func (w watcher) WriteInFlight() time.Time {
	if !w.d.begin() {
		return time.Time{}
	}
	defer w.d.done()
	waiting := time.Duration(C.call_write_in_flight(w.d.config))
	if waiting <= 0 {
		return time.Time{}
	}
	return time.Now().Add(-waiting)
}
