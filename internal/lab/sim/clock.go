package sim

import (
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/protocol"
)

// exactRate is the rate of an exact clock, in parts per thousand.
const exactRate = 1000

// bootClock is the clock of a host. It can run too fast or too slowly.
type bootClock struct {
	mu       sync.Mutex
	base     time.Duration // its reading at since
	since    time.Time
	permille int64
}

func newBootClock(permille int64, shows time.Duration) *bootClock {
	return &bootClock{base: shows, since: time.Now(), permille: permille}
}

func (c *bootClock) now() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.read()
}

func (c *bootClock) read() time.Duration {
	return c.base + time.Since(c.since)*time.Duration(c.permille)/exactRate
}

// set changes the rate from now on.
func (c *bootClock) set(permille int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.base, c.since, c.permille = c.read(), time.Now(), permille
}

func (c *bootClock) rate() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.permille
}

// stretch returns how long a timer of d takes on a clock with a wrong rate.
//
// There is only one virtual clock, so the timers of such a node are stretched instead. The
// driver calculates with the virtual clock. Durations that it gets from the node's own clock,
// or sends to other nodes, are converted.
func stretch(d time.Duration, permille int64) time.Duration {
	return d * exactRate / time.Duration(permille)
}

// driftingLease is the lease as a driver sees it whose timers use the virtual clock.
type driftingLease struct {
	failover.Lease
	p        *process
	permille int64 // of the node's clock at the start of the process
}

// Renew converts the length of the lease back to the node's clock.
func (l driftingLease) Renew(epoch protocol.Epoch, d time.Duration) {
	l.Lease.Renew(epoch, d*time.Duration(l.permille)/exactRate)
}

func (l driftingLease) Age(epoch protocol.Epoch) (time.Duration, protocol.Epoch) {
	age, of := l.Lease.Age(epoch)
	return stretch(age, l.permille), of
}

// Stalled stops a paused process: the driver calls it in every round of its main loop.
func (l driftingLease) Stalled() error {
	_ = l.p.pass()
	return l.Lease.Stalled()
}

func (l driftingLease) Bar(epoch protocol.Epoch) {
	if !l.p.c.broken.supportAfterPromise {
		l.Lease.Bar(epoch)
	}
}

// agesOut converts the age in a ballot's answer to the clock of the voter, for the message.
// agesIn converts it to the virtual clock, for the candidate's driver.
func agesOut(m protocol.Message, permille int64) protocol.Message {
	return agesScaled(m, uint64(permille), exactRate)
}

func agesIn(m protocol.Message, permille int64) protocol.Message {
	return agesScaled(m, exactRate, uint64(permille))
}

func agesScaled(m protocol.Message, by, of uint64) protocol.Message {
	answer, is := m.(protocol.BallotAnswer)
	const longest = uint64(24 * time.Hour / time.Microsecond)
	if is && answer.AgeUS < longest*30 {
		answer.AgeUS = answer.AgeUS * by / of
		return answer
	}
	return m
}
