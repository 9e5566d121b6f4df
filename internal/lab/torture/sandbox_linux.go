package torture

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/aiondb/aiondb-ha/internal/engines"
)

// The network is a bridge in the namespace of this process, and for each machine a
// namespace with one link to that bridge.
//
//	this process, the clients      machine 1        machine 2
//	      br0 .254                 eth0 .1          eth0 .2
//	       │  └──────── v1 ─────────┘                │
//	       └─────────── v2 ──────────────────────────┘
//
// The addresses are loopback addresses, because a node's API needs no token there. The
// kernel is configured to route them like other addresses.
//
// The kernel removes all of it when the last process in it ends, for whatever reason. A
// link is cut by giving the sender a link address for the receiver that does not exist:
// the packets leave and are lost, as behind a failed switch.

const (
	subnet  = "127.77.0."
	hubHost = subnet + "254"
	// noLinkAddr is a link address that does not exist in the network.
	noLinkAddr = "02:00:00:00:00:fe"
	// diskSize is the size of a disk that can be filled, in bytes.
	diskSize = 256 << 20
	// fillerName is the file that fills it.
	fillerName = "filler"
	// setupTimeout limits each command that sets the network up.
	setupTimeout = 10 * time.Second
)

// namespaces is a sandbox made of kernel namespaces. Isolate must have started this
// process in namespaces of its own.
type namespaces struct {
	ip, tc string // programs; tc may be ""
	hub    *os.File
	spaces []*os.File // by machine-1
	netem  bool

	mu sync.Mutex // one change of the network at a time
}

func newSandbox(machines int) sandbox {
	switch why := os.Getenv(isolatedEnv); why {
	case isolated:
	case "":
		return noSandbox{why: "this process is not in namespaces of its own"}
	default:
		return noSandbox{why: why}
	}
	n, err := newNamespaces(machines)
	if err != nil {
		return noSandbox{why: err.Error()}
	}
	return n
}

func newNamespaces(machines int) (_ *namespaces, err error) {
	n := &namespaces{ip: tool("ip"), tc: tool("tc")}
	if n.ip == "" {
		return nil, errors.New("the program ip is missing (package iproute2)")
	}
	defer func() {
		if err != nil {
			_ = n.Close()
		}
	}()
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return nil, fmt.Errorf("make mounts private: %w", err)
	}
	if n.hub, err = os.Open("/proc/self/ns/net"); err != nil {
		return nil, err
	}
	if err := n.join(n.hub, "br0", hubHost, "link add br0 type bridge"); err != nil {
		return nil, err
	}
	for i := range machines {
		space, err := newSpace(n.hub)
		if err != nil {
			return nil, fmt.Errorf("make a network namespace: %w", err)
		}
		n.spaces = append(n.spaces, space)
		link := fmt.Sprintf("v%d", i+1)
		// The hub by its file: a process ID would mean the namespace of the process's
		// first thread.
		make := fmt.Sprintf("link add eth0 type veth peer name %s netns /proc/self/fd/3", link)
		if err := n.join(space, "eth0", n.Host(i+1), make); err != nil {
			return nil, err
		}
		if err := n.run(n.hub, n.ip, "link set "+link+" master br0 up"); err != nil {
			return nil, err
		}
	}
	if n.tc != "" && machines > 0 {
		n.netem = n.Slow(1, time.Millisecond, 0, 0) == nil && n.Fast(1) == nil
	}
	return n, nil
}

// join makes a device in a namespace and gives it an address.
func (n *namespaces) join(space *os.File, device, host, make string) error {
	// lo would get all of 127.0.0.0/8 when it comes up without an address.
	for _, args := range []string{"addr add 127.0.0.1/32 dev lo", "link set lo up", make} {
		if err := n.run(space, n.ip, args); err != nil {
			return err
		}
	}
	err := n.within(space, func() error {
		return os.WriteFile("/proc/sys/net/ipv4/conf/"+device+"/route_localnet", []byte("1"), 0)
	})
	if err != nil {
		return fmt.Errorf("route loopback addresses: %w", err)
	}
	for _, args := range []string{"addr add " + host + "/24 dev " + device, "link set " + device + " up"} {
		if err := n.run(space, n.ip, args); err != nil {
			return err
		}
	}
	return nil
}

// newSpace creates a network namespace. It exists as long as the file is open or a
// process is in it.
func newSpace(hub *os.File) (space *os.File, err error) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread()
		if err = unix.Unshare(unix.CLONE_NEWNET); err != nil {
			runtime.UnlockOSThread()
			return
		}
		space, err = os.Open("/proc/thread-self/ns/net")
		if back := unix.Setns(int(hub.Fd()), unix.CLONE_NEWNET); back == nil {
			runtime.UnlockOSThread() // otherwise the thread ends with this goroutine
		}
	}()
	<-done
	return space, err
}

// within calls f on a thread in a namespace. Goroutines that f starts are not in it.
func (n *namespaces) within(space *os.File, f func() error) (err error) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread()
		if err = unix.Setns(int(space.Fd()), unix.CLONE_NEWNET); err == nil {
			err = f()
		}
		if back := unix.Setns(int(n.hub.Fd()), unix.CLONE_NEWNET); back == nil {
			runtime.UnlockOSThread() // otherwise the thread ends with this goroutine
		}
	}()
	<-done
	return err
}

// run runs a program with arguments in a namespace.
func (n *namespaces) run(space *os.File, program, args string) error {
	return n.within(space, func() error {
		var said strings.Builder
		cmd := exec.Command(program, strings.Fields(args)...)
		cmd.Stdout, cmd.Stderr, cmd.ExtraFiles = &said, &said, []*os.File{n.hub}
		if err := cmd.Start(); err != nil {
			return err
		}
		stuck := time.AfterFunc(setupTimeout, func() { _ = cmd.Process.Kill() })
		defer stuck.Stop()
		if err := cmd.Wait(); err != nil {
			return fmt.Errorf("%s %s: %w: %s", filepath.Base(program), args, err, strings.TrimSpace(said.String()))
		}
		return nil
	})
}

func (n *namespaces) Network() string {
	text := "network namespaces on a bridge"
	if !n.netem {
		text += " (this kernel cannot delay packets)"
	}
	return text
}

func (n *namespaces) Disk() string {
	return fmt.Sprintf("a tmpfs of %d MiB under the last node, the machine's own disk under the others", diskSize>>20)
}
func (n *namespaces) CanCut() bool  { return true }
func (n *namespaces) CanSlow() bool { return n.netem }
func (n *namespaces) CanFill() bool { return true }

// CanBreak tries it, because loop devices need root outside a user namespace.
func (n *namespaces) CanBreak() bool { return canBreak() }

// Host returns the address of a machine.
func (n *namespaces) Host(machine int) string {
	if machine == clientMachine {
		return hubHost
	}
	return subnet + strconv.Itoa(machine)
}

// Around switches the calling thread, which nothing else may use, to the namespace.
func (n *namespaces) Around(machine int, start func() error) error {
	if err := unix.Setns(int(n.spaces[machine-1].Fd()), unix.CLONE_NEWNET); err != nil {
		return fmt.Errorf("enter the namespace of machine %d: %w", machine, err)
	}
	err := start()
	if back := unix.Setns(int(n.hub.Fd()), unix.CLONE_NEWNET); back != nil {
		return errors.Join(err, fmt.Errorf("leave the namespace of machine %d: %w", machine, back))
	}
	return err
}

// side returns the namespace and the device through which a machine sends.
func (n *namespaces) side(from int) (*os.File, string) {
	if from == clientMachine {
		return n.hub, "br0"
	}
	return n.spaces[from-1], "eth0"
}

func (n *namespaces) Cut(from, to int) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	space, device := n.side(from)
	return n.run(space, n.ip, fmt.Sprintf("neigh replace %s lladdr %s nud permanent dev %s", n.Host(to), noLinkAddr,
		device))
}

func (n *namespaces) Mend(from, to int) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	space, device := n.side(from)
	return n.run(space, n.ip, fmt.Sprintf("neigh del %s dev %s", n.Host(to), device))
}

func (n *namespaces) Slow(machine int, delay, jitter time.Duration, lossPercent float64) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.run(n.spaces[machine-1], n.tc, fmt.Sprintf("qdisc replace dev eth0 root netem delay %dus %dus loss %g%%",
		delay.Microseconds(), jitter.Microseconds(), lossPercent))
}

func (n *namespaces) Fast(machine int) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.run(n.spaces[machine-1], n.tc, "qdisc del dev eth0 root")
}

func (n *namespaces) OwnDisk(dir string) (bool, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return false, err
	}
	err := unix.Mount("tmpfs", dir, "tmpfs", unix.MS_NODEV|unix.MS_NOSUID, fmt.Sprintf("size=%d,mode=0700", diskSize))
	if err != nil {
		return false, fmt.Errorf("mount a tmpfs at %s: %w", dir, err)
	}
	return true, nil
}

func (n *namespaces) Fill(dir string) error {
	f, err := os.OpenFile(filepath.Join(dir, fillerName), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	// Large pieces first, then smaller ones for what is left.
	for _, size := range []int{1 << 20, 4 << 10, 64, 1} {
		piece := make([]byte, size)
		for written := 0; written <= diskSize; {
			n, err := f.Write(piece)
			written += n
			if errors.Is(err, syscall.ENOSPC) {
				break
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

func (n *namespaces) Free(dir string) error { return os.Remove(filepath.Join(dir, fillerName)) }

func (n *namespaces) Unmount(dir string, keep bool) error {
	saved := dir + ".saved"
	if keep {
		_ = os.Remove(filepath.Join(dir, fillerName))
		if err := os.CopyFS(saved, os.DirFS(dir)); err != nil {
			return fmt.Errorf("save the contents of the tmpfs: %w", err)
		}
	}
	if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil {
		return fmt.Errorf("unmount %s: %w", dir, err)
	}
	if !keep {
		return nil
	}
	if err := os.Remove(dir); err != nil {
		return err
	}
	return os.Rename(saved, dir)
}

func (n *namespaces) Close() error {
	var errs []error
	if n.hub != nil {
		errs = append(errs, n.hub.Close())
	}
	for _, space := range n.spaces {
		errs = append(errs, space.Close())
	}
	return errors.Join(errs...)
}

const (
	// isolatedEnv is set for the copy of this process that Isolate starts. Nodes do
	// not get it, because it has the prefix of the settings.
	isolatedEnv = "AIONDB_HA_TORTURE_ISOLATED"
	isolated    = "yes"
)

// Isolate runs this program again, with the same arguments, in new namespaces. There it
// can cut networks and mount disks that no other process sees, and that end with it.
// Signals are passed on.
//
// done is true if the program ran: then the caller must exit with code, and killed
// describes the signal that ended the program, if there was one. done is false in the
// copy, and on machines that do not allow namespaces. Run then omits some faults, and
// reports that. So it does for PostgreSQL unless root runs it: a user becomes root in namespaces of
// his own, and PostgreSQL never runs as root.
func Isolate(signals <-chan os.Signal, engine engines.Engine) (code int, killed string, done bool) {
	if os.Getenv(isolatedEnv) != "" {
		return 0, "", false
	}
	if engine.OtherUser && os.Geteuid() != 0 {
		_ = os.Setenv(isolatedEnv, engine.Server+" needs a cluster that root starts for that")
		return 0, "", false
	}
	self, err := os.Executable()
	if err != nil {
		return 0, "", false
	}
	runtime.LockOSThread() // the parent-death signal follows the thread that forked
	defer runtime.UnlockOSThread()
	cmd := exec.Command(self, os.Args[1:]...)
	cmd.Args[0] = os.Args[0]
	cmd.Env = append(os.Environ(), isolatedEnv+"="+isolated)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	attr := busyAttr()
	attr.Cloneflags = syscall.CLONE_NEWNET | syscall.CLONE_NEWNS
	if os.Geteuid() != 0 { // become root in a user namespace
		attr.Cloneflags |= syscall.CLONE_NEWUSER
		attr.UidMappings = []syscall.SysProcIDMap{{ContainerID: 0, HostID: os.Getuid(), Size: 1}}
		attr.GidMappings = []syscall.SysProcIDMap{{ContainerID: 0, HostID: os.Getgid(), Size: 1}}
	}
	cmd.SysProcAttr = attr
	if err := cmd.Start(); err != nil {
		_ = os.Setenv(isolatedEnv, fmt.Sprintf("the system does not allow namespaces (%v)", err))
		return 0, "", false
	}
	ended := make(chan struct{})
	var relay sync.WaitGroup
	relay.Go(func() {
		for {
			select {
			case sig := <-signals:
				_ = cmd.Process.Signal(sig)
			case <-ended:
				return
			}
		}
	})
	_ = cmd.Wait()
	close(ended)
	relay.Wait()
	if code = cmd.ProcessState.ExitCode(); code < 0 {
		code, killed = 1, cmd.ProcessState.String()
	}
	return code, killed, true
}

// busyAttr returns attributes with which the kernel kills a child when the thread
// that forked it ends.
func busyAttr() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}
