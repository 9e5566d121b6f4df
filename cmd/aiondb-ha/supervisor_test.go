package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/core"
)

// A node under systemd says that it is ready, alive and stopping, and is still alive during a slow stop. On SIGHUP it
// reads its config file again.
//
//test:long
func TestSupervisedNode(t *testing.T) {
	dir, err := os.MkdirTemp("", "aiondb-ha-") // the path of a socket must be short
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	systemd, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: filepath.Join(dir, "notify"), Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	defer systemd.Close()
	expect := func(want string) {
		t.Helper()
		if err := systemd.SetReadDeadline(time.Now().Add(30 * time.Second)); err != nil {
			t.Fatal(err)
		}
		for message := make([]byte, 100); ; {
			n, err := systemd.Read(message)
			if err != nil {
				t.Fatalf("waiting for %s: %v", want, err)
			}
			if strings.HasPrefix(string(message[:n]), want) {
				return
			}
		}
	}
	config := filepath.Join(dir, "config.json")
	configure := func(text string) {
		t.Helper()
		if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	configure(`{"log_format": "json"}`)
	// The role command holds the shutdown up until the test lets it go.
	slow, hold := filepath.Join(dir, "slow"), filepath.Join(dir, "hold")
	script := "#!/bin/sh\nwhile [ $1 = stopped ] && [ -e \"${0%/*}/hold\" ]; do sleep 0.02; done\n"
	if err := errors.Join(os.WriteFile(slow, []byte(script), 0o700), os.WriteFile(hold, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	s := startNode(t, filepath.Join(dir, "data"), "AIONDB_HA_CONFIG="+config, "AIONDB_HA_ROLE_COMMAND="+slow,
		"NOTIFY_SOCKET="+filepath.Join(dir, "notify"), "WATCHDOG_USEC=20000", fmt.Sprintf("WATCHDOG_PID=%d", os.Getpid()))
	url := s.ready()
	expect("READY=1")
	expect("WATCHDOG=1")
	expect("WATCHDOG=1")

	logged := func(want string) {
		t.Helper()
		for deadline := time.Now().Add(30 * time.Second); !strings.Contains(s.stderr.String(), want); {
			if time.Now().After(deadline) {
				t.Fatalf("the log does not contain %q:\n%s", want, s.stderr)
			}
			time.Sleep(time.Millisecond)
		}
	}
	hangUp := func(text, want string) {
		t.Helper()
		configure(text)
		if err := syscall.Kill(os.Getpid(), syscall.SIGHUP); err != nil {
			t.Fatal(err)
		}
		logged(want)
	}
	hangUp(`{"log_format": "json", "log_level": "loud"}`, `there is no level \"loud\"`)
	hangUp(`{"log_format": "text", "log_level": "debug", "lease_file": "/run/lease"}`,
		`"settings":"AIONDB_HA_LEASE_FILE, AIONDB_HA_LOG_FORMAT"`)
	rejected, err := http.Get(url + "/v1/nothing") // an idle node has nothing to say even at this level
	if err != nil {
		t.Fatal(err)
	}
	rejected.Body.Close()
	logged(`"@level":"debug","@message":"a request was rejected"`)
	s.cancel()
	expect("STOPPING=1")
	expect("EXTEND_TIMEOUT_USEC=22000000")
	expect("EXTEND_TIMEOUT_USEC=42000000") // for the role command
	for range 5 {
		expect("WATCHDOG=1")
	}
	if err := os.Remove(hold); err != nil {
		t.Fatal(err)
	}
	go func() { _, _ = io.Copy(io.Discard, systemd) }() // a full socket would block the node
	if code := s.ended(); code != 0 {
		t.Errorf("exit %d: %s", code, s.stderr)
	}
	for line := range strings.Lines(s.stderr.String()) {
		if !json.Valid([]byte(line)) {
			t.Errorf("not JSON: %s", line)
		}
	}
}

// systemd does not start a node again that was removed from its cluster.
func TestRemovedNodeIsNotRestarted(t *testing.T) {
	unit, err := os.ReadFile("../../deploy/systemd/aiondb-ha.service")
	if err != nil {
		t.Fatal(err)
	}
	for _, reason := range []error{core.ErrRemoved, core.ErrReplaced} {
		code := (&app{stderr: io.Discard}).report(nil, fmt.Errorf("start the node: %w", reason))
		if !strings.Contains(string(unit), fmt.Sprintf("\nRestartPreventExitStatus=%d\n", code)) {
			t.Errorf("%v: exit status %d, and the unit has another one", reason, code)
		}
	}
}
