//go:build linux && cgo

package main

/*
#include <stdlib.h>
#include <string.h>
#include "aiondb_ha.h"
#include "signals.h"

typedef const char *const_chars;
typedef const aha_config *const_config;

static inline void call_log(const aha_config *c, int level, const char *text, size_t size) {
	c->log(c->ctx, level, text, size);
	reset_signal_mask();
}
*/
import "C"

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/hashicorp/go-hclog"

	ha "github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/internal/exporter"
	"github.com/aiondb/aiondb-ha/internal/httpapi"
	"github.com/aiondb/aiondb-ha/internal/settings"
	"github.com/aiondb/aiondb-ha/internal/textinput"
	"github.com/aiondb/aiondb-ha/protocol"
)

// version is the number of this release. The linker can replace it.
var version = "v0.1.5"

const (
	// maxProcs limits the threads that run Go code at the same time. The library works
	// little, and the processors belong to the database.
	maxProcs = 4
	// gcPercent makes the garbage collector run at half of the usual growth.
	gcPercent = 50
	// openTimeout limits aha_open. A start takes milliseconds, or the time to recover a long log.
	openTimeout = time.Minute
	// maxSettings limits the settings text, in bytes.
	maxSettings = 1 << 20
	// maxConfig limits the size of aha_config, in case the caller has not set it.
	maxConfig = 1 << 12
)

// node is a node with what belongs to it.
type node struct {
	db   *database
	node atomic.Pointer[ha.Node] // nil until it is open

	http    *http.Server // nil: the API is not served
	serving sync.WaitGroup
}

// The nodes by handle, from before their first callback until aha_close. A handle is never
// used again, so a late call cannot reach another node.
var (
	nodes      sync.Map // C.aha_node to *node
	lastHandle atomic.Uint64
	tuneOnce   sync.Once
)

// find returns the open node of a handle.
func find(handle C.aha_node) (*ha.Node, error) {
	if found, ok := nodes.Load(handle); ok {
		if n := found.(*node).node.Load(); n != nil {
			return n, nil
		}
	}
	return nil, fmt.Errorf("node %d: %w", handle, ha.ErrClosed)
}

// tune adapts the Go runtime to a process that belongs to somebody else. The variables of the
// Go runtime take precedence.
func tune() {
	if os.Getenv("GOMAXPROCS") == "" && runtime.GOMAXPROCS(0) > maxProcs {
		runtime.GOMAXPROCS(maxProcs)
	}
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(gcPercent)
	}
}

func aha_open(config C.const_config, handle *C.aha_node, out *C.aha_buffer) C.int {
	clearBuffer(out)
	if handle != nil {
		*handle = 0
	}
	if config == nil || handle == nil {
		return fail(out, invalid("config and node must not be NULL"))
	}
	tuneOnce.Do(tune)
	opened, err := open(config)
	if err != nil {
		return fail(out, err)
	}
	*handle = opened
	return C.AHA_OK
}

func open(given C.const_config) (C.aha_node, error) {
	config, err := copyConfig(given)
	if err != nil {
		return 0, err
	}
	d := &database{handle: C.aha_node(lastHandle.Add(1)), config: config}
	d.idle.L = &d.mu
	s, err := load(config)
	if err != nil {
		return 0, err
	}
	cfg := s.Node
	cfg.Version = version
	cfg.Logger = newLogger(d, s.LogLevel)
	for _, w := range s.Warnings {
		cfg.Logger.Warn(w)
	}
	if err := checkCallbacks(config, cfg.Witness); err != nil {
		return 0, err
	}
	var db ha.Database
	if !cfg.Witness {
		db = newDatabase(d)
		cfg.DatabaseAddr = cmp.Or(cfg.DatabaseAddr, databaseAddr(s))
		cfg.LeaseMirror = newMirror(d.config.lease)
	}
	n := &node{db: d}
	ctx, cancel := context.WithTimeout(context.Background(), openTimeout)
	defer cancel()
	nodes.Store(d.handle, n)
	if err := n.start(ctx, s, cfg, db); err != nil {
		nodes.Delete(d.handle)
		d.end()
		return 0, err
	}
	return d.handle, nil
}

// copyConfig returns a copy of the fields that both sides know.
func copyConfig(given C.const_config) (*C.aha_config, error) {
	config := new(C.aha_config)
	if given.size < C.size_t(unsafe.Offsetof(config.stop_writes)) || given.size > maxConfig {
		return nil, invalid("the size of aha_config is %d: set it to sizeof(aha_config)", given.size)
	}
	from := unsafe.Slice((*byte)(unsafe.Pointer(given)), given.size)
	known := copy(unsafe.Slice((*byte)(unsafe.Pointer(config)), C.sizeof_aha_config), from)
	if slices.ContainsFunc(from[known:], func(b byte) bool { return b != 0 }) {
		return nil, invalid("this library is older than the program and lacks a field of aha_config that is set: " +
			"install the library of the same release")
	}
	return config, nil
}

// load reads the settings.
func load(c *C.aha_config) (settings.Settings, error) {
	if c.settings == nil || c.settings_size > maxSettings {
		return settings.Settings{}, invalid("the settings have %d bytes: want 1 to %d", c.settings_size, maxSettings)
	}
	lines := strings.Split(C.GoStringN(c.settings, C.int(c.settings_size)), "\n")
	for i, line := range lines {
		if lines[i] = textinput.Trim(line); lines[i] != "" && lines[i][0] != '#' && !strings.Contains(line, "=") {
			// The error does not quote the line, because it may be a secret.
			return settings.Settings{}, invalid("line %d of the settings: want NAME=VALUE", i+1)
		}
	}
	s, err := settings.Load(&settings.Flags{}, lines)
	switch {
	case err != nil:
		return s, invalid("%w", err)
	case !s.Enabled:
		return s, invalid("AIONDB_HA_ENABLED is false: do not open a node that is switched off")
	}
	return s, nil
}

func checkCallbacks(c *C.aha_config, witness bool) error {
	switch {
	case witness:
		return nil
	case c.position == nil || c.fence == nil || c.promote == nil || c.demote == nil:
		return invalid("position, fence, promote and demote must not be NULL")
	case (c.stop_writes == nil) != (c.resume_writes == nil):
		return invalid("set both stop_writes and resume_writes, or none")
	case c.lease == nil || uintptr(unsafe.Pointer(c.lease))%unsafe.Alignof(*c.lease) != 0:
		return invalid("lease must be the address of an aha_lease")
	}
	return nil
}

// databaseAddr returns the address that the other nodes get for this node's database.
func databaseAddr(s settings.Settings) string {
	addr, err := netip.ParseAddrPort(s.DataAddr)
	if err != nil { // it has the name of a host
		return s.DataAddr
	}
	return s.Advertise(net.TCPAddrFromAddrPort(addr))
}

// start opens the node, and its API if the settings ask for it.
func (n *node) start(ctx context.Context, s settings.Settings, cfg ha.Config, db ha.Database) error {
	if !s.APIAddrSet {
		opened, err := ha.Open(ctx, cfg, db)
		n.node.Store(opened)
		return err
	}
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", s.APIAddr)
	if err != nil {
		return invalid("AIONDB_HA_API_ADDR: %w", err)
	}
	if err := exporter.CollectLibraries(); err != nil { // nothing else in this library has a sink
		return errors.Join(err, listener.Close())
	}
	cfg.APIAddr = s.Advertise(listener.Addr())
	if s.APITLS {
		cfg.APIAddr = "https://" + cfg.APIAddr
	}
	if err := n.startWithAPI(ctx, s, cfg, db, httpapi.Listener(listener)); err != nil {
		return errors.Join(err, listener.Close())
	}
	return nil
}

func (n *node) startWithAPI(ctx context.Context, s settings.Settings, cfg ha.Config, db ha.Database,
	api net.Listener) error {
	prepared, err := ha.Prepare(ctx, cfg)
	if err != nil {
		return err
	}
	if s.APITLS {
		if api, err = prepared.TLSListener(api, s.APICert, s.APIKey, s.APIAddr); err != nil {
			return errors.Join(err, prepared.Close())
		}
	}
	opened, err := prepared.Open(ctx, db)
	if err != nil {
		return err
	}
	n.node.Store(opened)
	handler := exporter.New(opened, cfg.Logger.Named("metrics"))
	n.serving.Go(handler.Wait)
	n.http = httpapi.NewServer(handler, cfg.Logger.Named("http"))
	n.serving.Go(func() {
		if err := n.http.Serve(api); !errors.Is(err, http.ErrServerClosed) {
			cfg.Logger.Error("the HTTP API has stopped", "error", err)
		}
	})
	return nil
}

func aha_close(handle C.aha_node, out *C.aha_buffer) C.int {
	clearBuffer(out)
	opened, err := find(handle)
	if err != nil {
		return fail(out, err)
	}
	found, ok := nodes.LoadAndDelete(handle)
	if !ok { // another thread closes it
		return fail(out, ha.ErrClosed)
	}
	n := found.(*node)
	err = opened.Close()
	if n.http != nil {
		err = errors.Join(err, n.http.Close())
		n.serving.Wait()
	}
	n.db.end()
	if err != nil {
		return fail(out, err)
	}
	return C.AHA_OK
}

func aha_wait_for_failure(handle C.aha_node, wait C.int64_t, out *C.aha_buffer) C.int {
	clearBuffer(out)
	n, err := find(handle)
	if err != nil {
		return fail(out, err)
	}
	select {
	case <-n.Done():
	case <-time.After(time.Duration(wait)):
	}
	switch err := n.Err(); {
	case err == nil:
		return C.AHA_OK
	case errors.Is(err, ha.ErrFailed):
		setBuffer(out, err.Error())
		return C.AHA_FAILED
	default:
		return fail(out, err)
	}
}

// withPromotion calls f with the promotion of epoch, if that is the last one.
func withPromotion(handle C.aha_node, epoch C.uint64_t, f func(*ha.Promotion)) C.int {
	found, ok := nodes.Load(handle)
	if !ok {
		return C.AHA_CLOSED
	}
	if p := found.(*node).db.promotion.Load(); p != nil && p.Epoch == protocol.Epoch(epoch) {
		f(p)
	}
	return C.AHA_OK
}

func aha_acknowledging(handle C.aha_node, epoch C.uint64_t) C.int {
	return withPromotion(handle, epoch, func(p *ha.Promotion) { p.Acknowledging() })
}

func aha_database_failed(handle C.aha_node, epoch C.uint64_t, reason C.const_chars) C.int {
	why := "the database has failed"
	if reason != nil {
		why = C.GoString(reason)
	}
	return withPromotion(handle, epoch, func(p *ha.Promotion) { p.Failed(errors.New(why)) })
}

// newLogger returns a logger that passes each line to the callback.
func newLogger(d *database, level hclog.Level) hclog.Logger {
	if d.config.log == nil {
		return hclog.NewNullLogger()
	}
	writers := make(map[hclog.Level]io.Writer)
	for level := hclog.Trace; level <= hclog.Error; level++ {
		writers[level] = logWriter{d, level}
	}
	return hclog.New(&hclog.LoggerOptions{Name: "aiondb-ha", Level: level, DisableTime: true,
		Output: hclog.NewLeveledWriter(logWriter{d, hclog.Info}, writers)})
}

// logWriter receives whole lines of one level.
type logWriter struct {
	db    *database
	level hclog.Level
}

// Write implements io.Writer.
func (w logWriter) Write(line []byte) (int, error) {
	if !w.db.begin() {
		return len(line), nil
	}
	defer w.db.done()
	text := strings.TrimRight(string(line), "\n")
	if _, after, ok := strings.Cut(text, "]"); ok && strings.HasPrefix(text, "[") {
		text = strings.TrimLeft(after, " ") // without the level, which is an argument
	}
	c := C.CString(text)
	defer C.free(unsafe.Pointer(c))
	C.call_log(w.db.config, C.int(w.level), c, C.size_t(len(text)))
	return len(line), nil
}
