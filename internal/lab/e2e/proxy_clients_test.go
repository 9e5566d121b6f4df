package e2e

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// rowWriter is a client that inserts numbered rows into the table written, and what became of each.
type rowWriter struct {
	name string
	stop func()

	mu       sync.Mutex
	outcomes map[int]string // "ok", or the SQLSTATE with the error
	acked    int
	last     time.Time
	pause    time.Duration // the longest since takePause
}

func (w *rowWriter) record(n int, outcome string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.outcomes[n] = outcome; outcome == "ok" {
		if w.acked++; !w.last.IsZero() {
			w.pause = max(w.pause, time.Since(w.last))
		}
		w.last = time.Now()
	}
}

func (w *rowWriter) progress() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.acked
}

func (w *rowWriter) takePause() (pause time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	pause, w.pause = w.pause, 0
	return pause
}

func (w *rowWriter) failures() (all []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, outcome := range w.outcomes {
		if outcome != "ok" {
			all = append(all, outcome)
		}
	}
	return all
}

// startPgxWriter writes through a pool of pgx with its default settings.
func startPgxWriter(t *testing.T, name, url string) *rowWriter {
	w := &rowWriter{name: name, outcomes: map[int]string{}}
	pool, err := pgxpool.New(context.Background(), url)
	if err != nil {
		t.Fatal(err)
	}
	stopping, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		defer pool.Close()
		tick := time.NewTicker(5 * time.Millisecond)
		defer tick.Stop()
		for n := 0; stopping.Err() == nil; n++ {
			<-tick.C
			ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
			_, err := pool.Exec(ctx, "insert into written values ($1, $2)", name, n)
			outcome := "ok"
			if answer := new(pgconn.PgError); errors.As(err, &answer) {
				outcome = answer.Code + " " + answer.Message
			} else if err != nil {
				outcome = "none " + err.Error()
			}
			w.record(n, outcome)
			cancel()
		}
	})
	w.stop = func() { stop(); running.Wait() }
	t.Cleanup(w.stop)
	return w
}

// startScriptWriter runs a program of testdata/clients. That prints a line for each row: its number, and "ok" or the
// SQLSTATE with the error. It ends with its input.
func startScriptWriter(t *testing.T, name string, command ...string) *rowWriter {
	w := &rowWriter{name: name, outcomes: map[int]string{}}
	cmd := exec.Command(command[0], command[1:]...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	stdin, _ := cmd.StdinPipe()
	stdout, _ := cmd.StdoutPipe()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for lines := bufio.NewScanner(stdout); lines.Scan(); {
			number, outcome, _ := strings.Cut(lines.Text(), " ")
			n, _ := strconv.Atoi(number)
			w.record(n, outcome)
		}
		if err := cmd.Wait(); err != nil {
			t.Errorf("%s: %v\n%s", name, err, &stderr)
		}
	}()
	w.stop = func() {
		stdin.Close()
		defer time.AfterFunc(time.Minute, func() { cmd.Process.Kill() }).Stop()
		<-ended
	}
	t.Cleanup(w.stop)
	return w
}

// startPgbench runs pgbench with prepared statements. It returns a function that stops it, and fails the test if
// pgbench has lost a client before.
func startPgbench(t *testing.T, bin, url string) (stop func()) {
	cmd := exec.Command(bin+"/pgbench", "-n", "-M", "prepared", "-c", "3", "-R", "60", "-T", "36000", "-f", "-", url)
	cmd.Stdin = strings.NewReader("begin;\ninsert into written values ('pgbench', :client_id);\nend;\n")
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	stop = sync.OnceFunc(func() {
		cmd.Process.Kill()
		if err := cmd.Wait(); stderr.Len() > 0 || !strings.Contains(fmt.Sprint(err), "killed") {
			t.Errorf("pgbench: %v\n%s", err, &stderr)
		}
	})
	t.Cleanup(stop)
	return stop
}
