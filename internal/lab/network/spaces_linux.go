package network

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	hubDevice, nearDevice = "br0", "eth0"
	// hubNumber ends the address of the clients. That of any other machine ends with its number.
	hubNumber = 254
	// setupTimeout limits each command that sets the network up.
	setupTimeout = 10 * time.Second
)

var subnet = netip.MustParsePrefix("127.77.0.0/24")

// Copy returns a command that runs this program in new network and mount namespaces, where it may call New. A user
// other than root becomes root in a user namespace. The kernel kills the copy when the thread that started it ends.
func Copy(args ...string) (*exec.Cmd, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	cmd := exec.Command(self, args...)
	cmd.Args[0] = os.Args[0]
	cmd.Env = append(os.Environ(), fmt.Sprint(isolatedEnv, "=", os.Geteuid()))
	attr := &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Cloneflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWNS}
	if os.Geteuid() != 0 {
		attr.Cloneflags |= syscall.CLONE_NEWUSER
		attr.UidMappings = []syscall.SysProcIDMap{{ContainerID: 0, HostID: os.Getuid(), Size: 1}}
		attr.GidMappings = []syscall.SysProcIDMap{{ContainerID: 0, HostID: os.Getgid(), Size: 1}}
	}
	cmd.SysProcAttr = attr
	return cmd, nil
}

// Network joins machines, which count from 1. It is safe for concurrent use.
type Network struct {
	program string // ip
	hub     *os.File
	spaces  []*os.File // by machine-1
	tuns    []int      // by machine-1
	line    *line
	noLine  error // why line is nil

	mu sync.Mutex // one change of the network at a time
}

// New creates a network whose links all pass packets at once. This process must be Isolated, and can have only one.
func New(machines int) (_ *Network, err error) {
	if !Isolated() {
		return nil, errors.New("this process is not in namespaces of its own")
	}
	n := &Network{program: Tool("ip")}
	if n.program == "" {
		return nil, errors.New("the program ip is missing (package iproute2)")
	}
	defer func() {
		if err != nil {
			_ = n.Close()
		}
	}()
	if n.hub, err = os.Open("/proc/self/ns/net"); err != nil {
		return nil, err
	}
	if err := n.join(n.hub, hubDevice, Clients, "type bridge"); err != nil {
		return nil, err
	}
	for machine := 1; machine <= machines; machine++ {
		space, err := n.newSpace()
		if err != nil {
			return nil, fmt.Errorf("make a network namespace: %w", err)
		}
		n.spaces = append(n.spaces, space)
		// The hub by its file: a process ID would mean the namespace of the process's first thread.
		kind := fmt.Sprintf("type veth peer name v%d netns /proc/self/fd/3", machine)
		if err := n.join(space, nearDevice, machine, kind); err != nil {
			return nil, err
		}
		if err := n.ip(n.hub, "link set v%d master %s up", machine, hubDevice); err != nil {
			return nil, err
		}
	}
	n.noLine = n.addLine()
	return n, nil
}

// join makes a device of a kind in a namespace, and gives it the address of a machine.
func (n *Network) join(space *os.File, device string, machine int, kind string) error {
	// lo would get all of 127.0.0.0/8 when it comes up without an address.
	for _, args := range []string{"addr add 127.0.0.1/32 dev lo", "link set lo up", "link add " + device + " " + kind} {
		if err := n.ip(space, "%s", args); err != nil {
			return err
		}
	}
	return n.address(space, device, fmt.Sprintf("%s/%d", n.Host(machine), subnet.Bits()))
}

// address gives a device a loopback address, and brings it up. The device accepts packets whose answers leave through
// another one, because only one direction of a link may use the line.
func (n *Network) address(space *os.File, device, prefix string) error {
	if err := n.within(space, func() error {
		set := func(name, value string) error { return os.WriteFile("/proc/sys/net/ipv4/conf/"+name, []byte(value), 0) }
		return errors.Join(set(device+"/route_localnet", "1"), set(device+"/rp_filter", "0"), set("all/rp_filter", "0"))
	}); err != nil {
		return fmt.Errorf("route loopback addresses: %w", err)
	}
	if err := n.ip(space, "addr add %s dev %s", prefix, device); err != nil {
		return err
	}
	return n.ip(space, "link set %s up", device)
}

// newSpace creates a network namespace. It exists as long as the file is open or a process is in it.
func (n *Network) newSpace() (space *os.File, err error) {
	err = n.within(n.hub, func() error {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return err
		}
		space, err = os.Open("/proc/thread-self/ns/net")
		return err
	})
	return space, err
}

func enter(space *os.File) error { return unix.Setns(int(space.Fd()), unix.CLONE_NEWNET) }

// within calls f on a thread in a namespace. Goroutines that f starts are not in it.
func (n *Network) within(space *os.File, f func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread()
		err := enter(space)
		if err == nil {
			err = f()
		}
		if enter(n.hub) == nil {
			runtime.UnlockOSThread() // otherwise the thread ends with this goroutine
		}
		done <- err
	}()
	return <-done
}

// ip runs the program ip in a namespace.
func (n *Network) ip(space *os.File, format string, values ...any) error {
	args := fmt.Sprintf(format, values...)
	return n.within(space, func() error {
		var said strings.Builder
		cmd := exec.Command(n.program, strings.Fields(args)...)
		cmd.Stdout, cmd.Stderr, cmd.ExtraFiles = &said, &said, []*os.File{n.hub}
		if err := cmd.Start(); err != nil {
			return err
		}
		stuck := time.AfterFunc(setupTimeout, func() { _ = cmd.Process.Kill() })
		defer stuck.Stop()
		if err := cmd.Wait(); err != nil {
			return fmt.Errorf("ip %s: %w: %s", args, err, strings.TrimSpace(said.String()))
		}
		return nil
	})
}

// Host returns the address of a machine.
func (n *Network) Host(machine int) string {
	if machine == Clients {
		machine = hubNumber
	}
	addr := subnet.Addr().As4()
	return fmt.Sprintf("%d.%d.%d.%d", addr[0], addr[1], addr[2], machine)
}

// Around calls start in the network of a machine: the processes and sockets that it creates stay there. It switches
// the calling thread, which nothing else may use.
func (n *Network) Around(machine int, start func() error) error {
	if err := enter(n.spaces[machine-1]); err != nil {
		return fmt.Errorf("enter the namespace of machine %d: %w", machine, err)
	}
	err := start()
	if back := enter(n.hub); back != nil {
		return errors.Join(err, fmt.Errorf("leave the namespace of machine %d: %w", machine, back))
	}
	return err
}

// Close ends the line and releases the namespaces. It reports a line that has failed.
func (n *Network) Close() error {
	var errs []error
	if n.line != nil {
		errs = append(errs, n.line.close())
	}
	for _, tun := range n.tuns {
		errs = append(errs, unix.Close(tun))
	}
	if n.hub != nil {
		errs = append(errs, n.hub.Close())
	}
	for _, space := range n.spaces {
		errs = append(errs, space.Close())
	}
	return errors.Join(errs...)
}
