//go:build linux && cgo

package main

/*
#include "aiondb_ha.h"

typedef const char *const_chars;
*/
import "C"

import (
	"context"
	"errors"
	"math"
	"strings"
	"time"
	"unsafe"

	ha "github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/protocol"
)

// limited returns a context for a call that may take timeout ns.
func limited(timeout C.int64_t) (context.Context, context.CancelFunc) {
	limit := time.Duration(timeout)
	if limit <= 0 {
		limit = ha.DefaultRequestTimeout
	}
	return context.WithTimeout(context.Background(), limit)
}

// bytesOf returns a copy of size bytes at data.
func bytesOf(data C.const_chars, size C.size_t) ([]byte, error) {
	if size > math.MaxInt32 || data == nil && size > 0 {
		return nil, invalid("an argument of %d bytes is NULL or too long", size)
	}
	return C.GoBytes(unsafe.Pointer(data), C.int(size)), nil
}

func aha_propose(handle C.aha_node, timeout C.int64_t, text C.const_chars, size C.size_t, out *C.aha_buffer) C.int {
	return commit(handle, timeout, text, size, out,
		func(ctx context.Context, n *ha.Node, c command.Command) (fsm.Result, error) { return n.Propose(ctx, c) })
}

func aha_propose_if(handle C.aha_node, timeout C.int64_t, text C.const_chars, size C.size_t, revision C.uint64_t,
	out *C.aha_buffer) C.int {
	return commit(handle, timeout, text, size, out,
		func(ctx context.Context, n *ha.Node, c command.Command) (fsm.Result, error) {
			write, ok := c.(command.KvWrite)
			if !ok {
				return fsm.Result{}, invalid("only a KvWrite can depend on a revision")
			}
			return n.ProposeIf(ctx, write, uint64(revision))
		})
}

// proposal proposes a command to a node.
type proposal func(context.Context, *ha.Node, command.Command) (fsm.Result, error)

func commit(handle C.aha_node, timeout C.int64_t, text C.const_chars, size C.size_t, out *C.aha_buffer,
	propose proposal) C.int {
	clearBuffer(out)
	n, err := find(handle)
	if err != nil {
		return fail(out, err)
	}
	raw, err := bytesOf(text, size)
	if err != nil {
		return fail(out, err)
	}
	c, err := command.Decode(raw)
	if err != nil {
		return fail(out, invalid("the command: %w", err))
	}
	ctx, cancel := limited(timeout)
	defer cancel()
	result, err := propose(ctx, n, c)
	if err == nil {
		err = result.Err()
	}
	if errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, ha.ErrNoQuorum) {
		err = errors.Join(ha.ErrOutcomeUnknown, err)
	}
	return answer(out, api.Result{Index: result.Index, Changed: result.Changed, Removed: shardsOf(result.Removed)}, err)
}

func shardsOf(shards []fsm.Shard) []api.Shard {
	list := make([]api.Shard, len(shards))
	for i, s := range shards {
		list[i] = api.Shard(s)
	}
	return list
}

// members is the answer that lists the members. The HTTP API lists them with other facts.
type members struct {
	Members []api.Member `json:"members"`
	api.Freshness
}

func aha_read(handle C.aha_node, timeout C.int64_t, kind, stale C.int, prefix C.const_chars, size C.size_t,
	out *C.aha_buffer) C.int {
	clearBuffer(out)
	n, err := find(handle)
	if err != nil {
		return fail(out, err)
	}
	start, err := bytesOf(prefix, size)
	if err != nil {
		return fail(out, err)
	}
	consistency := fsm.Linearizable
	if stale != 0 {
		consistency = fsm.Stale
	}
	ctx, cancel := limited(timeout)
	defer cancel()
	read := func(f func(*fsm.State)) (fresh api.Freshness) {
		var freshness fsm.Freshness
		freshness, err = n.Read(ctx, consistency, f)
		return api.Freshness(freshness)
	}
	switch kind {
	case C.AHA_MEMBERS:
		list := members{Members: []api.Member{}}
		list.Freshness = read(func(s *fsm.State) {
			for _, m := range s.Members() {
				list.Members = append(list.Members, api.Member(m))
			}
		})
		return answer(out, list, err)
	case C.AHA_SHARDS:
		var list api.Shards
		list.Freshness = read(func(s *fsm.State) { list.Shards = shardsOf(s.Shards()) })
		return answer(out, list, err)
	case C.AHA_SETTINGS:
		list := api.Settings{Settings: []api.Setting{}}
		list.Freshness = read(func(s *fsm.State) {
			for _, setting := range s.Settings() {
				list.Settings = append(list.Settings, api.Setting(setting))
			}
		})
		return answer(out, list, err)
	case C.AHA_KEYS:
		list := api.Entries{Entries: []api.Entry{}}
		list.Freshness = read(func(s *fsm.State) { list.Entries, list.More = keys(s, start) })
		return answer(out, list, err)
	}
	return fail(out, invalid("there is no kind %d to read", kind))
}

// keys returns the entries whose keys start with prefix, and whether there are more. The
// cluster's own keys are included only if prefix asks for them.
func keys(s *fsm.State, prefix []byte) (list []api.Entry, more bool) {
	list = []api.Entry{}
	own := strings.HasPrefix(string(prefix), fsm.ReservedPrefix)
	s.KVScan(prefix, func(key string, entry func() fsm.Entry) bool {
		if !own && strings.HasPrefix(key, fsm.ReservedPrefix) {
			return true
		}
		if more = len(list) == fsm.MaxKVList; more {
			return false
		}
		list = append(list, api.Entry(entry()))
		return true
	})
	return list, more
}

// status is the answer of aha_status.
type status struct {
	api.Status
	Nodes []api.NodeInfo `json:"nodes"`
}

func aha_status(handle C.aha_node, out *C.aha_buffer) C.int {
	clearBuffer(out)
	n, err := find(handle)
	if err != nil {
		return fail(out, err)
	}
	return answer(out, status{n.Status(), n.Nodes()}, nil)
}

func aha_events(handle C.aha_node, after C.uint64_t, wait C.int64_t, out *C.aha_buffer) C.int {
	clearBuffer(out)
	n, err := find(handle)
	if err != nil {
		return fail(out, err)
	}
	found := eventsAfter(n, uint64(after), time.Duration(wait))
	if err := n.Err(); len(found) == 0 && errors.Is(err, ha.ErrFailed) { // a loop of the caller would never wait again
		return fail(out, err)
	}
	return answer(out, events{found}, nil)
}

// events is the answer of aha_events.
type events struct {
	Events []failover.Record `json:"events"`
}

// eventsAfter returns the events with sequence numbers above after. If there are none it waits
// for the next one.
func eventsAfter(n *ha.Node, after uint64, wait time.Duration) []failover.Record {
	if found := n.Journal(after); len(found) > 0 || wait <= 0 {
		return append([]failover.Record{}, found...)
	}
	ctx, cancel := context.WithTimeout(context.Background(), wait)
	defer cancel()
	next := n.Events(ctx) // before the journal is read again, so that no event is missed
	if found := n.Journal(after); len(found) > 0 {
		return found
	}
	<-next
	return append([]failover.Record{}, n.Journal(after)...)
}

func aha_switchover(handle C.aha_node, timeout C.int64_t, to C.uint64_t, out *C.aha_buffer) C.int {
	clearBuffer(out)
	n, err := find(handle)
	if err != nil {
		return fail(out, err)
	}
	ctx, cancel := limited(timeout)
	defer cancel()
	if err := n.Switchover(ctx, protocol.NodeID(to)); err != nil {
		return fail(out, err)
	}
	return C.AHA_OK
}
