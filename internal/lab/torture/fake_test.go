package torture

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/demodb"
)

const (
	fakeEnv = "TORTURE_TEST_FAKE"
	// fakeLease is how long the answers of a fake primary are valid. The next primary waits for that time.
	fakeLease = 50 * time.Millisecond
	// fakeTimeoutMS is the health check timeout that a fake node reports.
	fakeTimeoutMS = 500
)

// TestMain runs the tests, or a fake node or the strangers in a process that a test has started.
func TestMain(m *testing.M) {
	if len(os.Args) == 2 && os.Args[1] == CrowdCommand {
		if err := Crowd(os.Stdin, os.Stdout); err != nil {
			panic(err)
		}
		return
	}
	if how := os.Getenv(fakeEnv); how != "" {
		os.Exit(fakeNode(how))
	}
	// Under the race detector a process waits for a second when it ends.
	_ = os.Setenv("GORACE", "atexit_sleep_ms=0 "+os.Getenv("GORACE"))
	os.Exit(m.Run())
}

// fakeNode runs a fakeMember until it is asked to end.
func fakeNode(how string) int {
	if how == "broken" {
		fmt.Fprintln(os.Stderr, "aiondb-ha: this node is broken: repair it")
		return 1
	}
	id, err := strconv.Atoi(os.Getenv("AIONDB_HA_NODE_ID"))
	if err != nil {
		return 1
	}
	member := newFakeMember(id, how)
	ln, err := net.Listen("tcp", os.Getenv("AIONDB_HA_API_ADDR"))
	if err != nil {
		fmt.Fprintln(os.Stderr, "aiondb-ha:", err)
		return 1
	}
	go func() { _ = http.Serve(ln, member.handler()) }()
	end := make(chan os.Signal, 1)
	signal.Notify(end, syscall.SIGTERM)
	go func() { _, _ = io.Copy(io.Discard, os.Stdin); end <- syscall.SIGTERM }()
	<-end
	return 0
}

// fakeMember is a node of a cluster that shares one directory. The process that holds
// the lock on a file is primary, and all data is in one file. When the primary is
// killed, the kernel releases the lock, and another node takes it.
type fakeMember struct {
	id    int
	dir   string // shared
	lossy bool   // a new primary loses some acknowledged writes of the old one
	// stubborn members refuse to hand over
	stubborn bool
	// clinging members give up their epoch for a switchover, and win the next one
	clinging bool

	mu    sync.Mutex
	lock  *os.File // while this node holds the lock, it is primary
	epoch int
	data  *os.File
	lsn   int
}

func (m *fakeMember) path(name string) string { return filepath.Join(m.dir, "fake."+name) }

// number reads a number from a shared file; 0 if there is none.
func (m *fakeMember) number(name string) (n int) {
	raw, _ := os.ReadFile(m.path(name))
	_, _ = fmt.Sscan(string(raw), &n)
	return n
}

func (m *fakeMember) setNumber(name string, n int) {
	temp := m.path(name) + fmt.Sprint(m.id)
	_ = os.WriteFile(temp, fmt.Append(nil, n), 0o600)
	_ = os.Rename(temp, m.path(name))
}

// contend makes the node primary when there is none, and steps down for a switchover.
func (m *fakeMember) contend() {
	for range time.Tick(3 * time.Millisecond) {
		m.mu.Lock()
		want := m.number("want")
		switch {
		case m.lock != nil && m.clinging && m.number("again") == m.epoch:
			time.Sleep(fakeLease)
			m.epoch++
			m.setNumber("epoch", m.epoch)
		case m.lock != nil && want != 0 && want != m.id:
			_, _ = m.data.Close(), m.lock.Close()
			m.lock = nil
		case m.lock == nil && (want == 0 || want == m.id):
			m.promote()
		}
		m.mu.Unlock()
	}
}

func (m *fakeMember) promote() {
	lock, err := os.OpenFile(m.path("lock"), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return
	}
	if syscall.Flock(int(lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) != nil {
		_ = lock.Close()
		return
	}
	if m.epoch = m.number("epoch") + 1; m.epoch > 1 {
		time.Sleep(fakeLease)
	}
	raw, _ := os.ReadFile(m.path("data"))
	if m.lossy && m.epoch > 1 {
		raw = raw[:bytes.LastIndexByte(raw[:max(len(raw)-1, 0)], '\n')+1]
		_ = os.WriteFile(m.path("data"), raw, 0o600)
	}
	m.data, _ = os.OpenFile(m.path("data"), os.O_CREATE|os.O_APPEND|os.O_RDWR, 0o600)
	m.lsn, m.lock = bytes.Count(raw, []byte{'\n'}), lock
	m.setNumber("epoch", m.epoch)
	m.setNumber("primary", m.id)
	m.setNumber("want", 0)
}

func (m *fakeMember) handler() http.Handler {
	mux := http.NewServeMux()
	refuse := func(w http.ResponseWriter) {
		w.WriteHeader(http.StatusServiceUnavailable)
		fmt.Fprintf(w, `{"error":"not primary","code":"not_primary","primary":%d}`, m.number("primary"))
	}
	mux.HandleFunc("PUT /v1/data/{key...}", func(w http.ResponseWriter, r *http.Request) {
		m.mu.Lock()
		defer m.mu.Unlock()
		if m.lock == nil {
			refuse(w)
			return
		}
		value, _ := io.ReadAll(r.Body)
		m.lsn++
		line, _ := json.Marshal(map[string]any{"key": r.PathValue("key"), "value": string(value), "epoch": m.epoch,
			"lsn": m.lsn})
		_, _ = m.data.Write(append(line, '\n'))
		w.Header().Set(demodb.HeaderValid, strconv.FormatInt(fakeLease.Milliseconds(), 10))
		fmt.Fprintf(w, `{"epoch":%d,"lsn":%d}`, m.epoch, m.lsn)
	})
	mux.HandleFunc("GET /v1/data", func(w http.ResponseWriter, _ *http.Request) {
		m.mu.Lock()
		defer m.mu.Unlock()
		if m.lock == nil {
			refuse(w)
			return
		}
		raw, _ := os.ReadFile(m.path("data"))
		_, _ = w.Write(raw)
	})
	mux.HandleFunc("GET /v1/status", func(w http.ResponseWriter, _ *http.Request) {
		m.mu.Lock()
		defer m.mu.Unlock()
		role, epoch := "replica", m.number("epoch")
		if m.lock != nil {
			role = "primary"
		}
		_ = json.NewEncoder(w).Encode(map[string]any{
			"node_id": m.id, "role": role, "epoch": epoch, "primary": m.number("primary"),
			"position": map[string]int{"timeline": epoch, "lsn": 1},
			"timing":   map[string]int{"health_check_timeout_ms": fakeTimeoutMS},
		})
	})
	mux.HandleFunc("POST /v1/switchover", func(w http.ResponseWriter, r *http.Request) {
		var body struct{ To int }
		if json.NewDecoder(r.Body).Decode(&body) != nil {
			w.WriteHeader(http.StatusBadRequest)
			return
		}
		if m.stubborn {
			w.WriteHeader(http.StatusConflict)
			fmt.Fprint(w, `{"error":"not today","code":"refused"}`)
			return
		}
		if m.clinging {
			m.setNumber("again", m.number("epoch"))
			w.WriteHeader(http.StatusConflict)
			fmt.Fprint(w, `{"error":"no node took over","code":"refused"}`)
			return
		}
		m.setNumber("want", body.To)
		for m.number("primary") != body.To {
			time.Sleep(time.Millisecond)
		}
		fmt.Fprint(w, "{}")
	})
	return mux
}

func newFakeMember(id int, how string) *fakeMember {
	m := &fakeMember{
		id: id, dir: filepath.Dir(os.Getenv("AIONDB_HA_DATA_DIR")), lossy: how == "lossy", stubborn: how == "stubborn",
		clinging: how == "clinging",
	}
	go m.contend()
	return m
}
