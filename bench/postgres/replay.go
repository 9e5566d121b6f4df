package main

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres"
)

// replay stands in for a node and its server, for more sessions than PostgreSQL can have on this machine. It accepts
// every login. One session of a real server answers each new request, and repetitions get the same bytes. So all
// sessions must send the same requests.
type replay struct {
	listener net.Listener
	api      *httptest.Server
	draining chan struct{}
	workers  sync.WaitGroup

	mu      sync.Mutex
	server  net.Conn
	welcome []byte
	answers map[string][]byte
	failure error // of the real server
}

// startReplay takes its answers from the server with a socket in a directory.
func startReplay(ctx context.Context, socket string, port int) (_ *replay, err error) {
	r := &replay{draining: make(chan struct{}), answers: map[string][]byte{}}
	if r.server, err = new(net.Dialer).DialContext(ctx, "unix", pgwire.SocketPath(socket, port)); err != nil {
		return nil, err
	}
	login, err := (&pgproto3.StartupMessage{ProtocolVersion: pgproto3.ProtocolVersion30,
		Parameters: map[string]string{"user": postgres.AdminRole}}).Encode(nil)
	if err == nil {
		r.welcome, err = r.answer(login)
	}
	if err == nil {
		r.listener, err = net.Listen("tcp", "127.0.0.1:0")
	}
	if err != nil {
		return nil, errors.Join(err, r.server.Close())
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /v1/primary/watch", r.watch)
	r.api = httptest.NewServer(mux)
	r.workers.Go(r.accept)
	return r, nil
}

func (r *replay) apiAddr() string { return r.api.Listener.Addr().String() }

// drain announces a handover that never comes. Call it once.
func (r *replay) drain() { close(r.draining) }

// close waits until the proxy has closed its connections.
func (r *replay) close() error {
	r.api.Close()
	err := r.listener.Close()
	r.workers.Wait()
	return errors.Join(err, r.failure, r.server.Close())
}

// watch is the stream of a node that is primary.
func (r *replay) watch(w http.ResponseWriter, req *http.Request) {
	w.Header().Set("Content-Type", "text/event-stream")
	state := api.PrimaryState{Node: 1, Epoch: 1, Primary: 1, Address: r.listener.Addr().String(), Engine: "postgres",
		Phase: api.PhaseServing}
	for _, next := range []chan struct{}{r.draining, nil} {
		event, _ := json.Marshal(state) // it has only numbers and strings
		fmt.Fprintf(w, "data: %s\n\n", event)
		_ = http.NewResponseController(w).Flush() // if the proxy has left, the context ends
		select {
		case <-next:
			state.Phase, state.LeftMS = api.PhaseDraining, startTimeout.Milliseconds()
		case <-req.Context().Done():
			return
		}
	}
}

func (r *replay) accept() {
	for {
		conn, err := r.listener.Accept()
		if err != nil {
			return
		}
		r.workers.Go(func() {
			defer conn.Close()
			_ = r.serve(conn) // a session ends with an error, and its client notices an early one
		})
	}
}

func (r *replay) serve(conn net.Conn) error {
	for backend := pgproto3.NewBackend(conn, conn); ; {
		first, err := backend.ReceiveStartupMessage()
		if err != nil {
			return err
		}
		if _, ok := first.(*pgproto3.StartupMessage); ok {
			break
		}
		if _, err := conn.Write([]byte{'N'}); err != nil { // no TLS
			return err
		}
	}
	for answer := r.welcome; ; {
		if _, err := conn.Write(answer); err != nil {
			return err
		}
		request, err := readThrough(conn, "QS") // Query, Sync
		if err != nil {
			return err
		}
		if answer, err = r.answer(request); err != nil {
			return err
		}
	}
}

// answer returns what the real server has said to a request.
func (r *replay) answer(request []byte) ([]byte, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, known := r.answers[string(request)]; !known && r.failure == nil {
		if _, r.failure = r.server.Write(request); r.failure == nil {
			r.answers[string(request)], r.failure = readThrough(r.server, "Z") // ReadyForQuery
		}
	}
	return r.answers[string(request)], r.failure
}

// readThrough reads messages up to the end of one whose type is among last.
func readThrough(from io.Reader, last string) (messages []byte, err error) {
	for {
		var header [5]byte // the type, and a length that counts itself
		if _, err := io.ReadFull(from, header[:]); err != nil {
			return nil, err
		}
		body := make([]byte, max(binary.BigEndian.Uint32(header[1:]), 4)-4)
		if _, err := io.ReadFull(from, body); err != nil {
			return nil, err
		}
		if messages = slices.Concat(messages, header[:], body); strings.IndexByte(last, header[0]) >= 0 {
			return messages, nil
		}
	}
}
