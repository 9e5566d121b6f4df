package proxy

import (
	"context"
	"fmt"
	"math"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/internal/rawio"
)

const (
	// The defaults of the keepalives. A dead connection ends after their sum, defaultUserTimeout.
	defaultKeepaliveIdleSeconds     = 10
	defaultKeepaliveIntervalSeconds = 5
	defaultKeepaliveCount           = 3
	defaultUserTimeout              = (defaultKeepaliveIdleSeconds +
		defaultKeepaliveCount*defaultKeepaliveIntervalSeconds) * time.Second

	// The largest values that Linux accepts.
	maxKeepaliveSeconds = 32767
	maxKeepaliveCount   = 127

	// spareLooks is how often spareBusyServers looks within the user timeout, and minSparePause bounds that.
	spareLooks    = 4
	minSparePause = 10 * time.Millisecond
)

// liveness says when a connection to a server counts as dead.
type liveness struct {
	keepalive   net.KeepAliveConfig
	userTimeout time.Duration // 0: the system's default
}

// parseLiveness reads libpq's settings for keepalives and tcp_user_timeout. As in libpq, 0 means the system's default.
func parseLiveness(settings map[string]string) (_ liveness, err error) {
	number := func(key string, otherwise, limit int) int {
		text, given := settings[key]
		if !given {
			return otherwise
		}
		n, bad := strconv.Atoi(strings.TrimSpace(text))
		if bad != nil || n < 0 || n > limit {
			err = fmt.Errorf("the settings for the servers are wrong: %s is %q: want a number from 0 to %d", key, text, limit)
		}
		return n
	}
	on := number("keepalives", 1, math.MaxInt32) != 0
	idle := time.Duration(number("keepalives_idle", defaultKeepaliveIdleSeconds, maxKeepaliveSeconds)) * time.Second
	interval := time.Duration(number("keepalives_interval", defaultKeepaliveIntervalSeconds, maxKeepaliveSeconds)) *
		time.Second
	count := number("keepalives_count", defaultKeepaliveCount, maxKeepaliveCount)
	// Linux ignores the count if there is a user timeout, so the default of that follows the keepalives.
	timeout := defaultUserTimeout
	if on && idle > 0 && interval > 0 && count > 0 {
		timeout = min(idle+time.Duration(count)*interval, math.MaxInt32*time.Millisecond)
	}
	timeout = time.Duration(number("tcp_user_timeout", int(timeout.Milliseconds()), math.MaxInt32)) * time.Millisecond
	return liveness{userTimeout: timeout, keepalive: net.KeepAliveConfig{Enable: on, Idle: orSystem(idle),
		Interval: orSystem(interval), Count: orSystem(count)}}, err
}

// orSystem turns libpq's value for the system's default into that of package net.
func orSystem[T int | time.Duration](value T) T {
	if value == 0 {
		return -1
	}
	return value
}

// dial opens a connection that ends when it is dead.
func (c liveness) dial(ctx context.Context, network, address string) (net.Conn, error) {
	dialer := net.Dialer{Timeout: dialTimeout, KeepAlive: -1, KeepAliveConfig: c.keepalive}
	conn, err := dialer.DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	setUserTimeout(conn, c.userTimeout)
	return rawio.Wrap(conn), nil
}

// spareBusyServers lifts the user timeout of a link while its server is alive and does not read, until ctx ends. Linux
// would end that connection too, such as that of a COPY that waits for a lock.
func (p *Proxy) spareBusyServers(ctx context.Context) {
	for limit := p.liveness.userTimeout; limit > 0 && sleep(ctx, max(limit/spareLooks, minSparePause)); {
		for _, s := range p.sessions.all() {
			s.mu.Lock()
			l, idle := s.link, s.flow.idle()
			s.mu.Unlock()
			switch {
			case (l.spared || !idle) && waitsForReader(l.socket):
				l.spared = true
				setUserTimeout(l.socket, 0)
			case l.spared:
				l.spared = false
				setUserTimeout(l.socket, limit)
			}
		}
	}
}
