package network

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

const (
	tunFile = "/dev/net/tun"
	// deviceMTU is the size of the largest packet that a machine sends, in bytes.
	deviceMTU = 1500
	// readBatch limits the packets that are read from one machine while those of others wait.
	readBatch = 64
)

// line carries packets between the tun devices of machines. It is safe for concurrent use.
type line struct {
	tuns   []int // descriptors, by machine-1
	stop   int   // an eventfd that ends run
	ended  chan error
	start  time.Time
	random *rand.Rand

	mu    sync.Mutex
	paths [][]path // by sender-1 and receiver-1
}

// openTun creates a tun device in the network namespace of the calling thread. It ends with the descriptor.
func openTun(name string) (int, error) {
	request, err := unix.NewIfreq(name)
	if err != nil {
		return 0, err
	}
	fd, err := unix.Open(tunFile, unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return 0, fmt.Errorf("open %s: %w", tunFile, err)
	}
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
		return 0, errors.Join(fmt.Errorf("create a tun device: %w", err), unix.Close(fd))
	}
	return fd, nil
}

// startLine starts to carry packets between tun devices. The caller closes them after the line.
func startLine(tuns []int) (*line, error) {
	stop, err := unix.Eventfd(0, unix.EFD_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("create an eventfd: %w", err)
	}
	l := &line{tuns: tuns, stop: stop, ended: make(chan error, 1), start: time.Now(),
		random: rand.New(rand.NewPCG(rand.Uint64(), 0))} //nolint:gosec // G404: for loss and jitter
	for range tuns {
		l.paths = append(l.paths, make([]path, len(tuns)))
	}
	go func() { l.ended <- l.run() }()
	return l, nil
}

// with calls f with the path between two machines, which nothing else uses meanwhile.
func (l *line) with(from, to int, f func(*path)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f(&l.paths[from-1][to-1])
}

// run carries packets until close. It waits in ppoll, because Go's timers are up to a millisecond late, which is the
// whole delay between two zones.
func (l *line) run() error {
	var polled []unix.PollFd
	for _, fd := range append([]int{l.stop}, l.tuns...) {
		polled = append(polled, unix.PollFd{Fd: int32(fd), Events: unix.POLLIN}) //nolint:gosec // G115: a descriptor
	}
	buffer := make([]byte, deviceMTU)
	for {
		switch _, err := unix.Ppoll(polled, l.deliver(), nil); {
		case errors.Is(err, unix.EINTR):
			continue
		case err != nil:
			return fmt.Errorf("wait for packets: %w", err)
		case polled[0].Revents != 0:
			return nil
		}
		for from := 1; from < len(polled); from++ {
			if polled[from].Revents == 0 {
				continue
			}
			if err := l.collect(from, buffer); err != nil {
				return fmt.Errorf("read the packets of machine %d: %w", from, err)
			}
		}
	}
}

// collect puts the packets that a machine has sent on their paths. It drops those for any address but a machine's.
func (l *line) collect(from int, buffer []byte) error {
	for range readBatch {
		n, err := unix.Read(l.tuns[from-1], buffer)
		if errors.Is(err, unix.EAGAIN) || errors.Is(err, unix.EINTR) {
			return nil
		}
		if err != nil {
			return err
		}
		if to := receiver(buffer[:n]); to >= 1 && to <= len(l.tuns) {
			l.with(from, to, func(p *path) { p.enter(time.Since(l.start), buffer[:n], l.random) })
		}
	}
	return nil
}

// receiver returns the machine that an IP packet is for, or 0 if its address is outside the subnet.
func receiver(data []byte) int {
	const version, destination, header = 4, 16, 20
	if len(data) < header || data[0]>>4 != version {
		return 0
	}
	if !subnet.Contains(netip.AddrFrom4([4]byte(data[destination:header]))) {
		return 0
	}
	return int(data[header-1])
}

// deliver hands the packets that have arrived to their machines. It returns the time until the next one, or nil.
func (l *line) deliver() *unix.Timespec {
	l.mu.Lock()
	defer l.mu.Unlock()
	var next time.Duration
	for from := range l.paths {
		for to, tun := range l.tuns {
			now := time.Since(l.start)
			// A packet that the kernel refuses is lost, as on any link.
			wait, travels := l.paths[from][to].leave(now, func(data []byte) { _, _ = unix.Write(tun, data) })
			if travels && (next == 0 || now+wait < next) {
				next = now + wait
			}
		}
	}
	if next == 0 {
		return nil
	}
	return new(unix.NsecToTimespec(max(next-time.Since(l.start), 0).Nanoseconds()))
}

// close ends the line, and returns the error that has ended it earlier, if there was one.
func (l *line) close() error {
	if _, err := unix.Write(l.stop, []byte{1, 0, 0, 0, 0, 0, 0, 0}); err != nil { // any count but 0
		return fmt.Errorf("stop the line: %w", err)
	}
	return errors.Join(<-l.ended, unix.Close(l.stop))
}
