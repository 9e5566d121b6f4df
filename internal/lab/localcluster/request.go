package localcluster

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/demodb"
	"github.com/aiondb/aiondb-ha/protocol"
)

// The stores of a cluster that clients use.
const (
	databasePath = "/v1/data/" // only the primary answers
	kvPath       = "/v1/kv/"   // every node answers, and keys have revisions
)

const (
	// patience is how long the client waits for most answers, including the wait in the
	// background.
	patience = 5 * time.Second
	// maxAnswerLen limits how many bytes of an answer are read.
	maxAnswerLen = 1 << 20
)

// request is a request to one node. The API's client cannot send it, because it would try
// other nodes on its own.
type request struct {
	node     Node
	path     string // of the store
	op       Op
	revision uint64        // that an OpCompare depends on
	patience time.Duration // 0: the usual
}

// answer has the fields that are of interest in any answer.
type answer struct {
	Value    string          `json:"value"`
	Revision uint64          `json:"revision"`
	Index    uint64          `json:"index"`
	Epoch    protocol.Epoch  `json:"epoch"`
	LSN      protocol.LSN    `json:"lsn"`
	Primary  protocol.NodeID `json:"primary"`
	Code     api.Code        `json:"code"`
	status   int
	valid    time.Duration // counted from when the node got the request; 0: no limit
}

// ask sends a request and returns its result. ok is false if there is none after wait.
// Then a goroutine waits for the answer, unless there are too many of them already.
func (l *Load) ask(r request, wait time.Duration) (o Op, ok bool) {
	if r.patience == 0 {
		r.patience = patience
	}
	ctx, cancel := context.WithTimeout(l.requests, r.patience)
	done := make(chan Op, 1)
	l.sent.Go(func() {
		defer cancel()
		done <- l.do(ctx, r)
	})
	timer := time.NewTimer(wait)
	defer timer.Stop()
	select {
	case o := <-done:
		return o, true
	case <-timer.C:
	}
	select {
	case l.late <- struct{}{}:
		context.AfterFunc(ctx, func() { <-l.late })
	default:
		cancel()
	}
	return Op{}, false
}

// do sends a request, waits for the answer, and records both.
func (l *Load) do(ctx context.Context, r request) Op {
	o := r.op
	var known protocol.Epoch // when the request began
	if l.cfg.slowCommits {
		known = l.Epoch()
	}
	o.Node, o.Start = r.node.ID, l.Now()
	a, sent, err := l.send(ctx, r)
	if l.cfg.slowCommits {
		l.ending.Lock()
		defer l.ending.Unlock()
		if overtaken := known <= a.Epoch && a.Epoch < l.Epoch(); !overtaken {
			a.valid = 0
		}
	}
	o.End = l.Now()
	o.Outcome, o.Code = outcome(a, sent, err, o.Kind)
	if o.Outcome == OK && o.Kind != OpGet && a.valid > 0 && o.End-o.Start > a.valid {
		// See demodb.HeaderValid. A late answer to a read is still recorded, because the
		// value must have been current during the request.
		o.Outcome, o.Code = Unknown, "late"
	}
	if o.Outcome == OK {
		o.Epoch, o.LSN, o.Rev = a.Epoch, a.LSN, a.Revision
		if o.Kind == OpGet {
			o.Seen = a.Value
		} else if r.path == kvPath {
			o.Rev = max(a.Revision, a.Index)
		}
	}
	if r.path == databasePath && a.Code == api.CodeNotPrimary && a.Primary != o.Node {
		l.primary.Store(uint64(a.Primary)) // 0 if the node does not know it either
	}
	l.record(o)
	return o
}

// send makes the HTTP request and reads the answer. sent is false if the request was
// certainly not sent.
func (l *Load) send(ctx context.Context, r request) (a answer, sent bool, err error) {
	const nodesShare = 8 // tenths of the client's timeout: the node answers before the client gives up
	addr := r.node.APIAddr
	if r.path == databasePath {
		addr = r.node.DataAddr()
	}
	url := "http://" + addr + r.path + r.op.Key + "?timeout=" + (r.patience / 10 * nodesShare).String()
	method, body := http.MethodGet, io.Reader(nil)
	if r.op.Kind != OpGet {
		method, body = http.MethodPut, strings.NewReader(r.op.Value)
	}
	if r.op.Kind == OpCompare {
		url += "&if_revision=" + strconv.FormatUint(r.revision, 10)
	}
	req, err := http.NewRequestWithContext(ctx, method, url, body)
	if err != nil {
		return a, false, err
	}
	resp, err := l.http.Do(req)
	if err != nil {
		var failed *net.OpError
		return a, !errors.As(err, &failed) || failed.Op != "dial", err
	}
	defer resp.Body.Close()
	raw, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswerLen))
	if err != nil {
		return a, true, err
	}
	if text := resp.Header.Get(demodb.HeaderValid); text != "" {
		ms, err := strconv.ParseUint(text, 10, 31)
		if err != nil {
			return a, true, err
		}
		a.valid = max(time.Duration(ms)*time.Millisecond, 1)
	}
	a.status = resp.StatusCode
	return a, true, json.Unmarshal(raw, &a)
}

// outcome derives the outcome of a request from its answer.
func outcome(a answer, sent bool, err error, kind OpKind) (Outcome, string) {
	switch {
	case err != nil && !sent:
		return Refused, "not sent"
	case err != nil:
		return Unknown, "no answer"
	case a.status == http.StatusOK:
		return OK, ""
	case a.Code == api.CodeNotFound && kind == OpGet:
		return OK, "" // the key has no value
	case a.Code == api.CodeRevision && kind == OpCompare:
		return Differs, string(a.Code)
	case a.Code.NothingDone() || a.Code == demodb.CodeLogFull:
		return Refused, string(a.Code)
	}
	return Unknown, string(a.Code)
}
