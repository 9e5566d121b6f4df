package e2e

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
)

// backupEnv is the number of keys for TestBackupAtScale. See make backup-times.
const backupEnv = "AIONDB_E2E_BACKUP"

// TestBackupAtScale measures how long it takes to save and to restore a large state, how long writes
// take meanwhile, and how much memory the nodes need.
func TestBackupAtScale(t *testing.T) {
	keys, err := strconv.Atoi(os.Getenv(backupEnv))
	if err != nil {
		t.Skip("a measurement: make backup-times")
	}
	path := filepath.Join(t.TempDir(), "large.txt")
	raw := writeLarge(t, path, keys)
	c := newClusterWith(t, localcluster.Config{Env: patient})
	if err := c.StartAll(); err != nil {
		t.Fatal(err)
	}
	primary := settle(t, c).NodeID
	node := c.Node(primary)

	must := func(args ...string) time.Duration {
		t.Helper()
		r := cli(t, node, args...)
		if r.code != 0 {
			t.Fatalf("%v: %s", args, r.stderr)
		}
		return r.took
	}
	t.Logf("%d keys with %d MB of keys and values", keys, raw/1e6)
	t.Logf("restore: %v", must("snapshot", "restore", path))
	for _, n := range c.Nodes() {
		t.Logf("node %d has used %v of processor time", n.ID, processorTime(t, c.PID(n.ID)))
		t.Logf("memory of node %d at most %d MB, the bar is %d MB", n.ID,
			memory(t, c.PID(n.ID), "VmHWM")/1e6, (3*raw+100e6)/1e6)
	}

	// Writes, without and with a command that saves the state.
	write := func(done <-chan struct{}) (took []time.Duration) {
		for i := 0; ; i++ {
			select {
			case <-done:
				slices.Sort(took)
				return took
			default:
			}
			began := time.Now()
			if _, err := c.API(primary).Put(t.Context(), "written", []byte(strconv.Itoa(i))); err != nil {
				t.Fatal(err)
			}
			took = append(took, time.Since(began))
		}
	}
	show := func(what string, took []time.Duration) {
		t.Logf("writes %s: %d, median %v, 99th percentile %v, longest %v", what, len(took), took[len(took)/2],
			took[len(took)*99/100], took[len(took)-1])
	}
	// The longest write depends on what else uses the disk, so one pair of numbers proves nothing.
	const rounds = 5
	last := 10 * time.Second
	for range rounds {
		alone, beside := make(chan struct{}), make(chan struct{})
		time.AfterFunc(last, func() { close(alone) })
		show("alone", write(alone))
		go func() {
			defer close(beside)
			last = cli(t, node, "snapshot", "save", path+".2").took
			t.Logf("save: %v", last)
		}()
		show("beside a save", write(beside))
	}
	t.Logf("memory of the primary at most %d MB", memory(t, c.PID(primary), "VmHWM")/1e6)
}

// processorTime returns how long a process has computed. Other than the time that has passed, it hardly
// depends on what else the machine does.
func processorTime(t *testing.T, pid int) time.Duration {
	t.Helper()
	raw, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	if err != nil {
		t.Fatal(err)
	}
	const user, system, tick = 11, 12, 10 * time.Millisecond // fields behind the name
	_, text, _ := strings.Cut(string(raw), ") ")
	fields, total := strings.Fields(text), time.Duration(0)
	for _, i := range []int{user, system} {
		n, err := strconv.Atoi(fields[i])
		if err != nil {
			t.Fatal(err)
		}
		total += time.Duration(n) * tick
	}
	return total
}

// writeLarge writes a snapshot with that many keys, and returns the size of its keys and values.
func writeLarge(t *testing.T, path string, keys int) (raw int) {
	t.Helper()
	const valueBytes, batch = 100, 1000
	rng := rand.New(rand.NewPCG(1, 1))
	state := fsm.NewState()
	for i := 0; i < keys; i += batch {
		var writes []command.KvWrite
		for n := i; n < min(i+batch, keys); n++ {
			value := make([]byte, valueBytes)
			for i := range value {
				value[i] = byte(rng.Uint32())
			}
			writes = append(writes, command.KvWrite{Key: fmt.Appendf(nil, "key-%012d", n), Value: value})
			raw += len(writes[0].Key) + valueBytes
		}
		if r := state.Apply(uint64(i+1), 1, command.KvBatch{Writes: writes}); r.Err() != nil {
			t.Fatal(r.Err())
		}
	}
	file, err := os.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	if err := state.WriteSnapshot(file); err != nil {
		t.Fatal(err)
	}
	// Otherwise the kernel writes all of it at some moment of the measurement, and the nodes wait for that.
	if err := errors.Join(file.Sync(), file.Close()); err != nil {
		t.Fatal(err)
	}
	return raw
}
