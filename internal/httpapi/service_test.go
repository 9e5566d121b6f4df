package httpapi

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"reflect"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/httpapi/metrics"
	"github.com/aiondb/aiondb-ha/protocol"
)

func TestReads(t *testing.T) {
	f := newFake()
	apply(t, f,
		command.AddNode{NodeID: 2, Address: "b:1"},
		command.AssignShard{TableID: 7, ShardID: 0, NodeID: 2},
		command.UpdateConfig{Key: "mode", Value: "fast <&>"},
		command.KvWrite{Key: []byte("a//b/.."), Value: []byte("v")},
		command.KvWrite{Key: []byte{0xff, '/'}, Value: []byte{0x80}},
		command.KvWrite{Key: []byte("empty"), Value: []byte{}},
		command.KvWrite{Key: []byte("ha/own"), Value: []byte("own")},
	)
	h := open(f)
	for _, c := range []struct {
		path   string
		status int
		want   string
	}{
		{"/v1/status", 200, document(t, f.Current)},
		{"/v1/nodes", 200, `{"nodes":` + document(t, f.Known) + `}`},
		{"/v1/shards", 200, `{"shards":[{"table_id":7,"shard_id":0,"node_id":2}],"stale":false,"age_ms":0,"index":7}`},
		{"/v1/shards?stale=true", 200,
			`{"shards":[{"table_id":7,"shard_id":0,"node_id":2}],"stale":true,"age_ms":1500,"index":7}`},
		{"/v1/shards?stale", 200,
			`{"shards":[{"table_id":7,"shard_id":0,"node_id":2}],"stale":true,"age_ms":1500,"index":7}`},
		{"/v1/config", 200,
			`{"settings":[{"key":"mode","value":"fast <&>"}],"more":false,"stale":false,"age_ms":0,"index":7}`},
		{"/v1/config?prefix=x", 200, `{"settings":[],"more":false,"stale":false,"age_ms":0,"index":7}`},
		{"/v1/config/mode", 200, `{"key":"mode","value":"fast <&>","stale":false,"age_ms":0,"index":7}`},
		{"/v1/config/none", 404, `{"error":"setting \"none\" does not exist","code":"not_found"}`},
		{"/v1/kv/a//b/..", 200, `{"key":"a//b/..","value":"v","revision":4,"stale":false,"age_ms":0,"index":7}`},
		{"/v1/kv/a%2F%2Fb%2F%2E%2E?stale=1", 200,
			`{"key":"a//b/..","value":"v","revision":4,"stale":true,"age_ms":1500,"index":7}`},
		{"/v1/kv/%FF%2F", 200, `{"key_base64":"/y8=","value_base64":"gA==","revision":5,"stale":false,"age_ms":0,"index":7}`},
		{"/v1/kv/empty", 200, `{"key":"empty","value":"","revision":6,"stale":false,"age_ms":0,"index":7}`},
		{"/v1/kv/none", 404, `{"error":"key \"none\" does not exist","code":"not_found"}`},
		{"/v1/kv?prefix=a&limit=5", 200,
			`{"entries":[{"key":"a//b/..","value":"v","revision":4}],"more":false,"stale":false,"age_ms":0,"index":7}`},
		{"/v1/kv?limit=1", 200,
			`{"entries":[{"key":"a//b/..","value":"v","revision":4}],"more":true,"stale":false,"age_ms":0,"index":7}`},
		{"/v1/kv?key=empty&key=none&key=%FF/&stale", 200, `{"entries":[{"key":"empty","value":"","revision":6},` +
			`{"key_base64":"/y8=","value_base64":"gA==","revision":5}],"more":false,"stale":true,"age_ms":1500,"index":7}`},
		// The cluster's own keys are hidden, unless the request asks for them.
		{"/v1/kv?prefix=h&limit=1", 200, `{"entries":[],"more":false,"stale":false,"age_ms":0,"index":7}`},
		{"/v1/kv?prefix=h&all", 200,
			`{"entries":[{"key":"ha/own","value":"own","revision":7}],"more":false,"stale":false,"age_ms":0,"index":7}`},
		{"/v1/kv?prefix=ha/", 200,
			`{"entries":[{"key":"ha/own","value":"own","revision":7}],"more":false,"stale":false,"age_ms":0,"index":7}`},
		{"/v1/kv?prefix=e&limit=1", 200,
			`{"entries":[{"key":"empty","value":"","revision":6}],"more":false,"stale":false,"age_ms":0,"index":7}`},
		{"/v1/kv/ha/own", 200, `{"key":"ha/own","value":"own","revision":7,"stale":false,"age_ms":0,"index":7}`},
		{"/v1/kv?prefix=zz", 200, `{"entries":[],"more":false,"stale":false,"age_ms":0,"index":7}`},
		{"/v1/events?follow=false", 200, `{"events":[]}`},
	} {
		w := call(h, "GET", c.path, "")
		if w.Code != c.status {
			t.Errorf("%s: status %d, want %d: %s", c.path, w.Code, c.status, w.Body)
			continue
		}
		t.Run(c.path, func(t *testing.T) { sameJSON(t, w.Body.String(), c.want) })
		for name, want := range map[string]string{"Content-Type": "application/json; charset=utf-8",
			"Cache-Control": "no-store", "X-Content-Type-Options": "nosniff"} {
			if got := w.Header().Get(name); got != want {
				t.Errorf("%s: %s is %q, want %q", c.path, name, got, want)
			}
		}
	}
}

func TestListStopsAtItsSize(t *testing.T) {
	f := newFake()
	big := bytes.Repeat([]byte{'v'}, api.MaxValueLen)
	for i := range 40 {
		apply(t, f, command.KvWrite{Key: fmt.Appendf(nil, "k%02d", i), Value: big})
		apply(t, f, command.UpdateConfig{Key: fmt.Sprintf("k%02d", i), Value: string(big)})
	}
	for path, each := range map[string]string{
		"/v1/kv?limit=1000": `"revision"`, "/v1/kv?" + strings.Repeat("key=k01&", 40): `"revision"`, "/v1/config": `"value"`,
	} {
		w := call(open(f), "GET", path, "")
		if n := strings.Count(w.Body.String(), each); n == 0 || n > api.MaxListBytes/api.MaxValueLen ||
			!strings.Contains(w.Body.String(), `"more":true`) {
			t.Errorf("%s: %d entries of %d bytes in an answer of %d bytes", path, n, api.MaxValueLen, w.Body.Len())
		}
	}
}

// stuck is the connection of a client that does not read. Small writes still fit into it.
type stuck struct {
	discard
	full chan<- struct{}
	done <-chan struct{}
}

func (s stuck) Write(b []byte) (int, error) {
	if len(b) > 1<<10 {
		s.full <- struct{}{}
		<-s.done
	}
	return len(b), nil
}

// TestUnreadListsCostLittleMemory measures what the node holds for clients that ask for
// long lists and do not read them.
//
//test:long
func TestUnreadListsCostLittleMemory(t *testing.T) {
	const lists, maxEach = 8, 3 << 20
	f := newFake()
	for i := range api.MaxListBytes / api.MaxValueLen {
		value := bytes.Repeat([]byte{1}, api.MaxValueLen) // takes six times as much in JSON
		apply(t, f, command.KvWrite{Key: fmt.Appendf(nil, "k%02d", i), Value: value})
	}
	h := open(f)
	heap := func() uint64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return m.HeapAlloc
	}
	before := heap()
	full, done := make(chan struct{}), make(chan struct{})
	var clients sync.WaitGroup
	for range lists {
		r, _ := http.NewRequestWithContext(t.Context(), "GET", "/v1/kv?limit=1000", nil)
		clients.Go(func() { h.ServeHTTP(stuck{discard{make(http.Header)}, full, done}, r) })
		<-full
	}
	if each := (int64(heap()) - int64(before)) / lists; each > maxEach {
		t.Errorf("%d KiB for each list, at most %d are allowed", each>>10, maxEach>>10)
	}
	go func() {
		for range full { // the rest of the lists
		}
	}()
	close(done)
	clients.Wait()
	close(full)
	if w := call(h, "GET", "/v1/kv?limit=1000", ""); w.Body.Len() > api.MaxListBytes+1<<10 ||
		!strings.Contains(w.Body.String(), `"more":true`) {
		t.Errorf("%d bytes of JSON, or no sign that the list was cut", w.Body.Len())
	}
}

func TestWrites(t *testing.T) {
	for _, c := range []struct {
		method, path, body string
		want               command.Command
	}{
		{"PUT", "/v1/kv/a//b", "value\n", command.KvWrite{Key: []byte("a//b"), Value: []byte("value\n")}},
		{"PUT", "/v1/kv/%00%FF?timeout=2s", "\x00\xfe", command.KvWrite{Key: []byte{0, 0xff}, Value: []byte{0, 0xfe}}},
		{"PUT", "/v1/kv/none", "", command.KvWrite{Key: []byte("none"), Value: []byte{}}},
		{"DELETE", "/v1/kv/a", "", command.KvWrite{Key: []byte("a"), Delete: true}},
		{"PUT", "/v1/config/%2F", "v", command.UpdateConfig{Key: "/", Value: "v"}},
		{"PUT", "/v1/config/a%2Fb", "ü", command.UpdateConfig{Key: "a/b", Value: "ü"}},
		{"POST", "/v1/shards/assign", `{"table_id":0,"shard_id":0,"node_id":1}`, command.AssignShard{NodeID: 1}},
		{"POST", "/v1/shards/transfer", `{"table_id":0,"shard_id":0,"from_node":1,"to_node":2}`,
			command.TransferShard{FromNode: 1, ToNode: 2}},
		{"POST", "/v1/nodes", `{"node_id":3,"address":"c:1"}`, command.AddNode{NodeID: 3, Address: "c:1"}},
		{"DELETE", "/v1/nodes/2", "", command.RemoveNode{NodeID: 2}},
	} {
		t.Run(c.method+c.path, func(t *testing.T) {
			f := newFake()
			apply(t, f, command.AddNode{NodeID: 1, Address: "a:1"}, command.AddNode{NodeID: 2, Address: "b:1"},
				command.AssignShard{NodeID: 1})
			w := call(open(f), c.method, c.path, c.body)
			if w.Code != 200 || !strings.HasPrefix(w.Body.String(), `{"index":4,"changed":`) {
				t.Errorf("status %d: %s", w.Code, w.Body)
			}
			if len(f.Proposed) != 1 || !reflect.DeepEqual(f.Proposed[0], c.want) {
				t.Errorf("proposed %#v, want %#v", f.Proposed, c.want)
			}
		})
	}
}

func TestWritesThatDependOnARevision(t *testing.T) {
	f := newFake()
	apply(t, f, command.UpdateConfig{Key: "k", Value: "v"}, command.KvWrite{Key: []byte("a"), Value: []byte("v")})
	h := open(f)
	for _, c := range []struct {
		method, path, body string
		status             int
		want               string
	}{
		{"PUT", "/v1/kv/a?if_revision=1", "w", 409,
			`{"error":"key \"a\" has revision 2, want 1: nothing was written","code":"revision_mismatch","revision":2}`},
		{"PUT", "/v1/kv/a?if_revision=0", "w", 409,
			`{"error":"key \"a\" already exists with revision 2: nothing was written","code":"revision_mismatch","revision":2}`},
		{"PUT", "/v1/kv/b?if_revision=18446744073709551615", "w", 409,
			`{"error":"key \"b\" does not exist, want revision 18446744073709551615: nothing was written",` +
				`"code":"revision_mismatch","revision":0}`},
		{"PUT", "/v1/kv/a?if_revision=2&timeout=1s", "w", 200, `{"index":3,"changed":true}`},
		{"DELETE", "/v1/kv/a?if_revision=2", "", 409,
			`{"error":"key \"a\" has revision 3, want 2: nothing was written","code":"revision_mismatch","revision":3}`},
		{"PUT", "/v1/kv/a?if_revision=3", "w", 200, `{"index":4,"changed":false}`},
		{"DELETE", "/v1/kv/a?if_revision=3", "", 200, `{"index":5,"changed":true}`},
		{"DELETE", "/v1/kv/a?if_revision=0", "", 200, `{"index":6,"changed":false}`},
		{"PUT", "/v1/kv/a?if_revision=0", "w", 200, `{"index":7,"changed":true}`},
		{"PUT", "/v1/kv/ha/own?if_revision=0", "w", 409,
			`{"error":"keys under \"ha/\" belong to the cluster itself: choose another key","code":"refused"}`},
	} {
		before := len(f.Proposed)
		w := call(h, c.method, c.path, c.body)
		if done := len(f.Proposed) > before; w.Code != c.status || done != (c.status == 200) {
			t.Errorf("%s %s: status %d, want %d; proposed: %v", c.method, c.path, w.Code, c.status, done)
		}
		sameJSON(t, w.Body.String(), c.want)
	}
}

// TestSeveralWrites checks that each write of a request has a result of its own.
func TestSeveralWrites(t *testing.T) {
	f := newFake()
	apply(t, f, command.KvWrite{Key: []byte("a"), Value: []byte("v")})
	w := call(open(f), "POST", "/v1/kv", `{"writes":[
		{"key":"a","delete":true,"if_revision":1},
		{"key":"ha/own","value":"v"},
		{"key":"a","value":"w","if_revision":7},
		{"key":"","value":"v"},
		{"key":"b","value":"v","value_base64":"dg=="},
		{"key":"b","value":"v","delete":true},
		{"key":"`+strings.Repeat("k", api.MaxKeyLen+1)+`"}]}`)
	var answer api.WriteResults
	if err := json.Unmarshal(w.Body.Bytes(), &answer); err != nil || w.Code != 200 || len(answer.Results) != 7 {
		t.Fatalf("status %d, %v: %s", w.Code, err, w.Body)
	}
	for i, want := range []api.Code{
		"", api.CodeRefused, api.CodeRevision, api.CodeBadRequest, api.CodeBadRequest, api.CodeBadRequest, api.CodeTooLarge,
	} {
		switch r := answer.Results[i]; {
		case want == "" && (r.Failure != nil || r.Status != 200 || r.Index != 2 || !r.Changed):
			t.Errorf("write %d: %+v", i, r)
		case want != "" && (r.Failure == nil || r.Failure.Code != want || r.Status/100 != 4):
			t.Errorf("write %d: %+v, want %s", i, r, want)
		}
	}
	if len(f.Proposed) != 1 {
		t.Errorf("proposed %v", f.Proposed)
	}
}

func TestRemovedShardsAreTold(t *testing.T) {
	f := newFake()
	apply(t, f, command.AddNode{NodeID: 2, Address: "b:1"}, command.AssignShard{TableID: 7, ShardID: 1, NodeID: 2})
	w := call(open(f), "DELETE", "/v1/nodes/2", "")
	sameJSON(t, w.Body.String(), `{"index":3,"changed":true,"removed":[{"table_id":7,"shard_id":1,"node_id":2}]}`)
}

func TestSwitchover(t *testing.T) {
	f := newFake()
	h := open(f)
	for _, body := range []string{`{"to":3}`, `{}`, ``} {
		if w := call(h, "POST", "/v1/switchover", body); w.Code != 200 ||
			!strings.Contains(w.Body.String(), `"primary":3`) {
			t.Errorf("%q: status %d: %s", body, w.Code, w.Body)
		}
	}
	if want := []protocol.NodeID{3, 0, 0}; !reflect.DeepEqual(f.SwitchedTo, want) {
		t.Errorf("switched to %v, want %v", f.SwitchedTo, want)
	}
}

func TestRefusedRequests(t *testing.T) {
	for _, c := range []struct {
		method, path, body string
		status             int
		code               api.Code
	}{
		{"GET", "/v2/status", "", 404, api.CodeNotFound},
		{"GET", "/v1/config/", "", 400, api.CodeBadRequest},
		{"POST", "/v1/config/a", "", 405, api.CodeBadRequest},
		{"PUT", "/v1/config/" + strings.Repeat("k", api.MaxKeyLen+1), "v", 413, api.CodeTooLarge},
		{"PUT", "/v1/config/%FF", "v", 400, api.CodeBadRequest},
		{"POST", "/v1/status", "", 405, api.CodeBadRequest},
		{"POST", "/v1/kv/a", "", 405, api.CodeBadRequest},
		{"POST", "/v1/kv", `{"writes":[]}`, 400, api.CodeBadRequest},
		{"POST", "/v1/kv", `{"writes":[{"key":"a","if_revison":1}]}`, 400, api.CodeBadRequest},
		{"POST", "/v1/kv", `{"writes":[{}` + strings.Repeat(",{}", api.MaxTogether) + `]}`, 400, api.CodeBadRequest},
		{"GET", "/v1/kv?key=a&prefix=a", "", 400, api.CodeBadRequest},
		{"GET", "/v1/kv?key=a" + strings.Repeat("&key=a", api.MaxTogether), "", 400, api.CodeBadRequest},
		{"GET", "/v1/switchover", "", 405, api.CodeBadRequest},
		{"GET", "/v1/kv/", "", 400, api.CodeBadRequest},
		{"GET", "/v1/kv/a?stal=true", "", 400, api.CodeBadRequest},
		{"GET", "/v1/kv/a?stale=perhaps", "", 400, api.CodeBadRequest},
		{"GET", "/v1/kv/a?stale=true&stale=false", "", 400, api.CodeBadRequest},
		{"GET", "/v1/kv/a?timeout=2", "", 400, api.CodeBadRequest},
		{"GET", "/v1/kv/a?timeout=-1s", "", 400, api.CodeBadRequest},
		{"GET", "/v1/kv/a?timeout=61s", "", 400, api.CodeBadRequest},
		{"GET", "/v1/kv?limit=0", "", 400, api.CodeBadRequest},
		{"GET", "/v1/kv?limit=1001", "", 400, api.CodeBadRequest},
		{"GET", "/v1/kv?limit=many", "", 400, api.CodeBadRequest},
		{"GET", "/v1/kv?prefix=%zz", "", 400, api.CodeBadRequest},
		{"GET", "/v1/events?after=-1", "", 400, api.CodeBadRequest},
		{"PUT", "/v1/kv/a?stale=true", "v", 400, api.CodeBadRequest},
		{"PUT", "/v1/kv/a?if_revision", "v", 400, api.CodeBadRequest},
		{"PUT", "/v1/kv/a?if_revision=-1", "v", 400, api.CodeBadRequest},
		{"PUT", "/v1/kv/a?if_revision=+1", "v", 400, api.CodeBadRequest},
		{"PUT", "/v1/kv/a?if_revision=1&if_revision=1", "v", 400, api.CodeBadRequest},
		{"PUT", "/v1/kv/a?if_revision=18446744073709551616", "v", 400, api.CodeBadRequest},
		{"DELETE", "/v1/kv/a?if_revision=0x1", "", 400, api.CodeBadRequest},
		{"GET", "/v1/kv/a?if_revision=1", "", 400, api.CodeBadRequest},
		{"PUT", "/v1/config/a?if_revision=1", "v", 400, api.CodeBadRequest},
		{"PUT", "/v1/kv/a", strings.Repeat("v", api.MaxValueLen+1), 413, api.CodeTooLarge},
		{"PUT", "/v1/kv/" + strings.Repeat("k", api.MaxKeyLen+1), "v", 413, api.CodeTooLarge},
		{"PUT", "/v1/kv/ha/own", "v", 409, api.CodeRefused},
		{"DELETE", "/v1/kv/ha%2Fx", "", 409, api.CodeRefused},
		{"PUT", "/v1/config/a", "\xff", 400, api.CodeBadRequest},
		{"POST", "/v1/nodes", `{"node_id":3}`, 400, api.CodeBadRequest},
		{"POST", "/v1/nodes", `{"node_id":3,"address":"c:1","extra":1}`, 400, api.CodeBadRequest},
		{"POST", "/v1/nodes", `{"node_id":3,"address":"c:1"} {}`, 400, api.CodeBadRequest},
		{"POST", "/v1/nodes", `{"node_id":3,"address":"` + strings.Repeat("c", protocol.MaxAddrLen+1) + `"}`, 400,
			api.CodeBadRequest},
		{"POST", "/v1/nodes", strings.Repeat(" ", api.MaxRequestLen+1), 413, api.CodeTooLarge},
		{"DELETE", "/v1/nodes/0", "", 400, api.CodeBadRequest},
		{"DELETE", "/v1/nodes/two", "", 400, api.CodeBadRequest},
		{"POST", "/v1/shards/assign", `{"table_id":1,"node_id":2}`, 400, api.CodeBadRequest},
		{"POST", "/v1/shards/transfer", `{"table_id":1,"shard_id":2,"to_node":2}`, 400, api.CodeBadRequest},
		{"POST", "/v1/switchover", `{"to":"three"}`, 400, api.CodeBadRequest},
		{"POST", "/v1/switchover", `[`, 400, api.CodeBadRequest},
	} {
		t.Run(c.method+c.path, func(t *testing.T) {
			f := newFake()
			w := call(open(f), c.method, c.path, c.body)
			if w.Code != c.status || errorCode(t, w) != c.code {
				t.Errorf("status %d, want %d %s: %s", w.Code, c.status, c.code, w.Body)
			}
			if len(f.Proposed)+len(f.SwitchedTo) > 0 {
				t.Errorf("the rejected request had an effect: %v %v", f.Proposed, f.SwitchedTo)
			}
			if c.status == 405 && w.Header().Get("Allow") == "" {
				t.Error("no Allow header")
			}
		})
	}
}

func TestErrorsOfTheNode(t *testing.T) {
	for _, c := range []struct {
		err    error
		status int
		code   api.Code
		also   string
	}{
		{failover.ErrNoQuorum, 503, api.CodeNoQuorum, ""},
		{fmt.Errorf("propose: %w", failover.ErrNoQuorum), 503, api.CodeNoQuorum, ""},
		{failover.ErrOutcomeUnknown, 504, api.CodeUnknownOutcome, ""},
		{errors.Join(failover.ErrNoQuorum, failover.ErrOutcomeUnknown), 504, api.CodeUnknownOutcome, ""},
		{errors.Join(failover.ErrOutcomeUnknown, &fsm.RevisionError{}), 504, api.CodeUnknownOutcome, ""},
		{&fsm.RefusedError{Reason: "node 9 is not a member"}, 409, api.CodeRefused, "node 9 is not a member"},
		{failover.ErrBusy, 409, api.CodeRefused, ""},
		{&failover.NotPrimaryError{Primary: 2, Address: "b:1"}, 503, api.CodeNotPrimary, `"primary":2,"address":"b:1"`},
		{&failover.NotLeaderError{Leader: 3}, 503, api.CodeNotLeader, `"leader":3`},
		{failover.ErrClosed, 503, api.CodeClosed, ""},
		{fsm.ErrHalted, 503, api.CodeHalted, ""},
		{errors.New("disk on fire"), 500, api.CodeInternal, "disk on fire"},
	} {
		t.Run(c.err.Error(), func(t *testing.T) {
			f := newFake()
			f.Err = c.err
			h := open(f)
			for _, req := range [][2]string{{"PUT", "/v1/kv/a"}, {"PUT", "/v1/kv/a?if_revision=0"},
				{"DELETE", "/v1/kv/a?if_revision=0"}, {"GET", "/v1/kv/a"}, {"GET", "/v1/kv"}, {"GET", "/v1/shards"},
				{"GET", "/v1/config"}, {"GET", "/v1/config/a"}, {"POST", "/v1/switchover"}} {
				w := call(h, req[0], req[1], "")
				if w.Code != c.status || errorCode(t, w) != c.code || !strings.Contains(w.Body.String(), c.also) {
					t.Errorf("%v: status %d, want %d %s: %s", req, w.Code, c.status, c.code, w.Body)
				}
			}
		})
	}
}

func TestRefusedByTheState(t *testing.T) {
	w := call(open(newFake()), "POST", "/v1/shards/assign", `{"table_id":1,"shard_id":0,"node_id":9}`)
	if w.Code != 409 || errorCode(t, w) != api.CodeRefused {
		t.Errorf("status %d: %s", w.Code, w.Body)
	}
}

func TestDeadlines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake()
		f.Wait = true
		h := open(f)
		for _, c := range []struct {
			method, path string
			code         api.Code
			after        time.Duration
		}{
			{"PUT", "/v1/kv/a?timeout=2s", api.CodeUnknownOutcome, 2 * time.Second},
			{"PUT", "/v1/kv/a", api.CodeUnknownOutcome, api.DefaultTimeout},
			{"PUT", "/v1/kv/a?if_revision=0", api.CodeUnknownOutcome, api.DefaultTimeout},
			{"GET", "/v1/kv/a?timeout=500ms", api.CodeTimeout, 500 * time.Millisecond},
			{"POST", "/v1/switchover?timeout=60s", api.CodeTimeout, time.Minute},
		} {
			start := time.Now()
			w := call(h, c.method, c.path, "")
			if w.Code != 504 || errorCode(t, w) != c.code || time.Since(start) != c.after {
				t.Errorf("%s %s: status %d after %s: %s", c.method, c.path, w.Code, time.Since(start), w.Body)
			}
		}
	})
}

func TestProbes(t *testing.T) {
	f := newFake()
	f.Probes[api.ProbeReplica], f.Probes[api.ProbeHealth] = true, true
	h := open(f)
	for _, probe := range []string{api.ProbePrimary, api.ProbeReplica, api.ProbeLeader, api.ProbeHealth, api.ProbeReady} {
		want := http.StatusServiceUnavailable
		if f.Probes[probe] {
			want = http.StatusOK
		}
		for _, method := range []string{"GET", "HEAD", "OPTIONS"} {
			if w := call(h, method, "/"+probe, ""); w.Code != want || !strings.Contains(w.Body.String(), "asked for "+probe) {
				t.Errorf("%s /%s: %d %s", method, probe, w.Code, w.Body)
			}
		}
	}
}

func TestMetrics(t *testing.T) {
	f := newFake()
	f.Samples = []metrics.Sample{
		{
			Name: "b_total", Help: "Things\nso far.", Type: "counter", Value: 3,
			Labels: map[string]string{"z": `q"\`, "a": "1"},
		},
		{Name: "a", Type: "gauge", Value: 0.5},
		{
			Name: "b_total", Help: "Things\nso far.", Type: "counter", Value: 4,
			Labels: map[string]string{"a": "2", "no-name": "x"},
		},
		{Name: "no name", Value: 1},
	}
	w := call(open(f), "GET", "/metrics", "")
	want := "# TYPE a gauge\na 0.5\n# HELP b_total Things\\nso far.\n# TYPE b_total counter\n" +
		`b_total{a="1",z="q\"\\"} 3` + "\n" + `b_total{a="2"} 4` + "\n"
	if w.Body.String() != want || !strings.HasPrefix(w.Header().Get("Content-Type"), "text/plain; version=0.0.4") {
		t.Errorf("got\n%s\nwant\n%s", w.Body, want)
	}
}

func TestPanicIsAnAnswer(t *testing.T) {
	f := newFake()
	f.Panic = true
	h := open(f)
	for range MaxInFlight + 1 { // each of them frees its slot
		if w := call(h, "GET", "/v1/status", ""); w.Code != 500 || errorCode(t, w) != api.CodeInternal {
			t.Fatalf("status %d: %s", w.Code, w.Body)
		}
	}
}

// TestTooManyAtOnce checks that busy readers keep out other readers, but neither
// administrators nor load balancers.
func TestTooManyAtOnce(t *testing.T) {
	f := newFake()
	f.Probes[api.ProbePrimary] = true
	f.Wait, f.Entered = true, make(chan struct{})
	h := serveWith(f, newTestAccess())
	ctx, cancel := context.WithCancel(t.Context())
	finished := make(chan struct{})
	for range MaxInFlight {
		go func() {
			defer func() { finished <- struct{}{} }()
			r, _ := http.NewRequestWithContext(ctx, "GET", "/v1/kv/a", nil)
			r.Header.Set("Authorization", "Bearer "+viewToken)
			h.ServeHTTP(discard{make(http.Header)}, r)
		}()
		<-f.Entered
	}
	if w := call(h, "GET", "/v1/status", "", "Authorization", "Bearer "+viewToken); w.Code != 503 ||
		errorCode(t, w) != api.CodeBusy {
		t.Errorf("another reader: status %d: %s", w.Code, w.Body)
	}
	if w := call(h, "GET", "/v1/status", "", "Authorization", "Bearer "+adminToken); w.Code != 200 {
		t.Errorf("an administrator: status %d: %s", w.Code, w.Body)
	}
	if w := call(h, "GET", "/primary", "", "Authorization", "Bearer "+viewToken); w.Code != 200 {
		t.Errorf("a load balancer: status %d: %s", w.Code, w.Body)
	}
	cancel()
	for range MaxInFlight {
		<-finished
	}
	if w := call(h, "GET", "/v1/status", "", "Authorization", "Bearer "+viewToken); w.Code != 200 {
		t.Errorf("status %d after all left: %s", w.Code, w.Body)
	}
}

// TestUnfinishedRequestsTakeNoPlace checks that clients that send their bodies slowly
// keep out nobody.
func TestUnfinishedRequestsTakeNoPlace(t *testing.T) {
	h := open(newFake())
	var clients sync.WaitGroup
	defer clients.Wait()
	for i := range MaxInFlight + 1 {
		method, path := "PUT", "/v1/kv/a"
		if i%2 == 0 {
			method, path = "GET", "/v1/status" // its body means nothing, but the server has to read it
		}
		body, client := io.Pipe()
		defer client.Close()
		r, _ := http.NewRequestWithContext(t.Context(), method, path, body)
		clients.Go(func() { h.ServeHTTP(discard{make(http.Header)}, r) })
		_, _ = client.Write([]byte("x")) // returns when the node has read it
	}
	if w := call(h, "GET", "/v1/status", ""); w.Code != 200 {
		t.Errorf("status %d: %s", w.Code, w.Body)
	}
}

type discard struct{ header http.Header }

func (d discard) Header() http.Header         { return d.header }
func (d discard) Write(b []byte) (int, error) { return len(b), nil }
func (d discard) WriteHeader(int)             {}

func TestRules(t *testing.T) {
	f := newFake()
	h := open(f)
	for _, step := range []struct{ method, target, body, has string }{
		{"GET", "/v1/pause", "", `"pause":null`},
		{"POST", "/v1/pause", "", `"pause":{`},
		{"POST", "/v1/pause", `{"reason":"new switch"}`, `"reason":"new switch"`},
		{"POST", "/v1/pause", `{"node":2,"reason":"new disk"}`, `"maintenance":[{"node_id":2,`},
		{"POST", "/v1/failover", `{"to":3,"reason":"burnt"}`, `"permit":{"node_id":3,"after":7,`},
		{"GET", "/v1/pause", "", `"permit":{"node_id":3`},
		{"POST", "/v1/replace", `{"node":2,"reason":"new disk"}`, `"pause":`},
		{"DELETE", "/v1/pause?node=2", "", `"maintenance":[]`},
		{"DELETE", "/v1/pause", "", `"pause":null`},
		{"GET", "/v1/timing", "", `"health_check_timeout_ms":250`},
		{"POST", "/v1/timing", `{"health_check_timeout_ms":500,"reason":"busy"}`, `"health_check_timeout_ms":500`},
		{"GET", "/v1/timing", "", `"reason":"busy"`},
		{"POST", "/v1/timing/auto", `{}`, `"health_check_timeout_ms":2000`},
		{"GET", "/v1/timing", "", `"automatic":true`},
	} {
		w := call(h, step.method, step.target, step.body)
		if w.Code != 200 || !strings.Contains(w.Body.String(), step.has) {
			t.Errorf("%s %s %s: %d %s, want %s", step.method, step.target, step.body, w.Code, w.Body, step.has)
		}
	}
	for _, step := range []struct{ method, target, body string }{
		{"POST", "/v1/failover", ""}, {"POST", "/v1/failover", `{"to":0}`}, {"POST", "/v1/replace", `{"node":0}`},
		{"DELETE", "/v1/pause?node=x", ""},
		{"POST", "/v1/pause", `{"nod":2}`},
		{"GET", "/v1/pause?x=1", ""}, {"GET", "/v1/timing?x=1", ""},
		{"POST", "/v1/timing", `{}`}, {"POST", "/v1/timing", `{"health_check_timeout_ms":"1s"}`},
	} {
		if w := call(h, step.method, step.target, step.body); w.Code != 400 {
			t.Errorf("%s %s %s: %d %s", step.method, step.target, step.body, w.Code, w.Body)
		}
	}
	f.Err = failover.ErrNoQuorum
	for _, step := range []struct{ method, target, body string }{{"POST", "/v1/pause", ""}, {"DELETE", "/v1/pause", ""},
		{"POST", "/v1/failover", `{"to":3}`}} {
		if w := call(h, step.method, step.target, step.body); w.Code != 503 ||
			!strings.Contains(w.Body.String(), string(api.CodeNoQuorum)) {
			t.Errorf("%s %s without a quorum: %d %s", step.method, step.target, w.Code, w.Body)
		}
	}
}

func TestMembers(t *testing.T) {
	f := newFake()
	h := open(f)
	for _, step := range []struct {
		target, body string
		status       int
		has          string
	}{
		{"/v1/members", `{"address":"d:1","reason":"more copies"}`, 200, `"node_id":1`},
		{"/v1/members", `{"address":""}`, 400, "10.0.0.4:7600"},
		{"/v1/members/remove", `{"node":1}`, 409, "--yes"},
		{"/v1/members/remove", `{"node":1,"accept_risk":true}`, 200, `"node_id":1`},
		{"/v1/members/remove", `{}`, 400, `"node"`},
	} {
		w := call(h, "POST", step.target, step.body)
		if w.Code != step.status || !strings.Contains(strings.ReplaceAll(w.Body.String(), `\"`, `"`), step.has) {
			t.Errorf("%s %s: %d %s, want %d and %s", step.target, step.body, w.Code, w.Body, step.status, step.has)
		}
	}
}

func TestSnapshot(t *testing.T) {
	f := newFake()
	h := open(f)
	for i := range 100 {
		apply(t, f, command.KvWrite{Key: fmt.Appendf(nil, "key-%d", i), Value: make([]byte, 2<<10)})
	}
	saved := call(h, "GET", "/v1/snapshot", "")
	if _, err := fsm.ReadSnapshot(strings.NewReader(saved.Body.String())); saved.Code != 200 || err != nil {
		t.Fatalf("%d, %v", saved.Code, err)
	}
	other := newFake()
	apply(t, other, command.KvWrite{Key: []byte("old"), Value: []byte("x")})
	for _, want := range []string{`{"changed":101,`, `{"changed":0,`} { // the body is longer than others may be
		w := call(open(other), "PUT", "/v1/snapshot", saved.Body.String())
		if got := w.Body.String(); !strings.HasPrefix(got, want) || !strings.Contains(got, "new revisions") {
			t.Errorf("%d %s, want %s", w.Code, w.Body, want)
		}
	}
	for _, body := range []string{"", "{}", saved.Body.String()[:saved.Body.Len()-9]} {
		w := call(open(other), "PUT", "/v1/snapshot", body)
		if w.Code != 400 || !strings.Contains(w.Body.String(), "damaged") {
			t.Errorf("%d %s for a snapshot of %d bytes", w.Code, w.Body, len(body))
		}
	}
}
