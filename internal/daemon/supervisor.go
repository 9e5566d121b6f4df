package daemon

import (
	"context"
	"net"
	"os"
	"strconv"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/internal/pace"
)

// supervisor is the systemd that has started this program, or nothing. See sd_notify(3).
type supervisor struct {
	socket   string        // "" without systemd
	interval time.Duration // between two signs of life; 0: none are wanted
	log      hclog.Logger
}

func newSupervisor(getenv func(string) string, log hclog.Logger) supervisor {
	s := supervisor{socket: getenv("NOTIFY_SOCKET"), log: log}
	limit, err := strconv.ParseInt(getenv("WATCHDOG_USEC"), 10, 64)
	pid := getenv("WATCHDOG_PID")
	if err == nil && limit > 0 && (pid == "" || pid == strconv.Itoa(os.Getpid())) {
		s.interval = time.Duration(limit) * time.Microsecond / 2 // as systemd recommends
	}
	return s
}

// Announce sends one message, such as READY=1, to the systemd that has started a program without a node.
func Announce(getenv func(string) string, log hclog.Logger, state string) {
	newSupervisor(getenv, log).say(state)
}

// say sends one message, such as READY=1.
func (s supervisor) say(state string) {
	if s.socket == "" {
		return
	}
	conn, err := net.Dial("unixgram", s.socket) // "@" at the start means an abstract socket, as for systemd
	if err == nil {
		_ = conn.SetWriteDeadline(time.Now().Add(pace.PatienceShort)) // a shutdown does not wait for a systemd that hangs
		_, err = conn.Write([]byte(state))
		_ = conn.Close()
	}
	if err != nil {
		s.log.Warn("systemd cannot be notified", "message", state, "error", err)
	}
}

// watch sends signs of life until ctx ends. It calls alive before each, so systemd restarts the
// program if alive hangs.
func (s supervisor) watch(ctx context.Context, alive func()) {
	if s.socket == "" || s.interval == 0 {
		return
	}
	go func() {
		for tick := time.NewTicker(s.interval); ; {
			alive()
			s.say("WATCHDOG=1")
			select {
			case <-tick.C:
			case <-ctx.Done():
				tick.Stop()
				return
			}
		}
	}()
}
