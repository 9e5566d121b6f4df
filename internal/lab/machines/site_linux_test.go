package machines

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// tools/machines sets these to the root file system, and to the files of the two releases.
	rootEnv, newEnv, oldEnv = "AIONDB_MACHINES_ROOT", "AIONDB_MACHINES_NEW", "AIONDB_MACHINES_OLD"
	// TestMain sets these for the tests in the namespaces.
	groupEnv, scratchEnv = "AIONDB_MACHINES_GROUP", "AIONDB_MACHINES_SCRATCH"

	// patience limits each wait and each command, an installation on a busy machine included.
	patience = 5 * time.Minute
	poll     = 250 * time.Millisecond
	// admin is the ID of the user that tools/debian-root creates.
	admin = "1000"
)

func TestMain(m *testing.M) {
	if flag.Parse(); os.Getenv(rootEnv) == "" || os.Getenv(groupEnv) != "" {
		os.Exit(m.Run())
	}
	if err := runInNamespaces(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// runInNamespaces runs the tests again, and removes what they leave, also after a timeout or a signal.
func runInNamespaces() (err error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	mount, err := exec.Command("findmnt", "--noheadings", "--first-only", "--types=cgroup2", "--output=TARGET").Output()
	if err != nil {
		return fmt.Errorf("find the control groups of version 2: %w", err)
	}
	own, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return err
	}
	_, parent, _ := strings.Cut("\n"+string(own), "\n0::")
	parent, _, _ = strings.Cut(parent, "\n")
	group, err := os.MkdirTemp(filepath.Join(strings.TrimSpace(string(mount)), parent), "aiondb-ha-machines-")
	if err != nil {
		return err
	}
	scratch, err := os.MkdirTemp("", "aiondb-ha-machines-")
	defer func() { err = errors.Join(err, removeGroup(group), os.RemoveAll(scratch)) }()
	if err != nil {
		return err
	}
	// The shell stays the first process, and collects the orphans.
	tests := exec.CommandContext(ctx, "unshare", slices.Concat([]string{"--net", "--mount", "--pid", "--mount-proc",
		"--kill-child", "sh", "-ec", `mount -t tmpfs tmpfs /run; "$@"; exit`, "sh"}, os.Args)...)
	tests.Env = append(os.Environ(), groupEnv+"="+group, scratchEnv+"="+scratch)
	tests.Stdout, tests.Stderr = os.Stdout, os.Stderr
	return tests.Run()
}

// removeGroup kills all processes of a control group at once, and removes it.
func removeGroup(group string) (err error) {
	if err := os.WriteFile(group+"/cgroup.kill", []byte("1"), 0); err != nil {
		return err
	}
	for began := time.Now(); time.Since(began) < patience; time.Sleep(poll) {
		var dirs []string
		err = filepath.WalkDir(group, func(path string, d fs.DirEntry, err error) error {
			if err == nil && d.IsDir() {
				dirs = append(dirs, path)
			}
			return err
		})
		for _, dir := range slices.Backward(dirs) {
			err = errors.Join(err, os.Remove(dir))
		}
		if err == nil {
			break
		}
	}
	return err
}

// site is the machines of one test. Machine N has the address 10.0.0.N.
type site struct {
	*testing.T
	dir      string
	machines map[int]*exec.Cmd // nil: it is off
	began    time.Time
	printed  strings.Builder // by all commands
}

func newSite(t *testing.T) *site {
	if os.Getenv(rootEnv) == "" {
		t.Skip("make machines-test runs this test")
	}
	s := &site{T: t, dir: filepath.Join(os.Getenv(scratchEnv), t.Name()), machines: map[int]*exec.Cmd{}, began: time.Now()}
	s.host("mkdir -p %s; ip link add br0 up type bridge", s.dir)
	t.Cleanup(func() {
		for n, running := range s.machines {
			if running != nil && t.Failed() {
				log, _ := s.try(n, "sudo aiondb-ha status; sudo journalctl -n 60 -u 'aiondb-ha*'")
				t.Logf("machine %d:\n%s", n, log)
			}
		}
		for n := range s.machines {
			s.destroy(n)
		}
		s.host("ip link del br0; rm -r %s", s.dir)
	})
	return s
}

func (s *site) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s *site) note(format string, args ...any) {
	s.Helper()
	s.Logf("%4.0f s: %s", time.Since(s.began).Seconds(), strings.TrimSpace(fmt.Sprintf(format, args...)))
}

// host runs a script in the namespaces of the tests.
func (s *site) host(format string, args ...any) {
	s.Helper()
	if out, err := exec.Command("sh", "-ec", fmt.Sprintf(format, args...)).CombinedOutput(); err != nil {
		s.Fatalf("%s: %v\n%s", fmt.Sprintf(format, args...), err, out)
	}
}

func (s *site) until(what string, condition func() bool) {
	s.Helper()
	for began := time.Now(); !condition(); time.Sleep(poll) {
		if time.Since(began) > patience {
			s.Fatalf("timed out waiting for %s", what)
		}
	}
}

func (s *site) disk(n int) string { return filepath.Join(s.dir, strconv.Itoa(n), "disk") }

func (s *site) group(n int) string { return filepath.Join(os.Getenv(groupEnv), strconv.Itoa(n)) }

// create makes bare machines that have the package in the home directory, and boots them. They share /mnt.
func (s *site) create(numbers ...int) {
	for _, n := range numbers {
		s.host(`mkdir -p %[2]s; cd %[2]s/..; mkdir upper work
			mount -t overlay overlay -o "lowerdir=$%[3]s,upperdir=upper,workdir=work" disk
			echo m%[1]d >disk/etc/hostname; : >disk/etc/resolv.conf
			printf '127.0.0.1 localhost\n127.0.1.1 m%[1]d\n' >disk/etc/hosts
			cp "$%[4]s"/*.deb disk/home/admin/
			mkdir -p ../shared; mount --bind ../shared disk/mnt
			ip netns add m%[1]d; ip link add m%[1]d master br0 up type veth peer name eth0 netns m%[1]d
			ip -n m%[1]d address add 10.0.0.%[1]d/24 dev eth0; ip -n m%[1]d link set eth0 up; ip -n m%[1]d link set lo up`,
			n, s.disk(n), rootEnv, newEnv)
		s.machines[n] = nil
	}
	s.boot(numbers...)
}

// destroy removes a machine with its disk.
func (s *site) destroy(n int) {
	s.cut(n)
	s.host("ip link del m%[1]d; ip netns del m%[1]d; umount -R %[2]s; rm -r %[3]s", n, s.disk(n), filepath.Dir(s.disk(n)))
	delete(s.machines, n)
}

// inGroup returns a command that runs in a control group.
func inGroup(ctx context.Context, group string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "sh", append([]string{"-ec", `mkdir -p "$0"; echo $$ >"$0/cgroup.procs"; exec "$@"`,
		group}, args...)...)
	cmd.Env, cmd.WaitDelay = []string{"PATH=" + os.Getenv("PATH"), "SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1"}, time.Second
	return cmd
}

func (s *site) boot(numbers ...int) {
	s.Helper()
	for _, n := range numbers {
		// nspawn sees only the group and the processes of this machine, and has its own /run.
		s.machines[n] = inGroup(context.Background(), s.group(n), "nsenter", fmt.Sprint("--net=/run/netns/m", n),
			"unshare", "--cgroup", "--mount", "--pid", "--fork", "--mount-proc", "sh", "-ec", `mount -t tmpfs tmpfs /run
			umount -R /sys/fs/cgroup; mount -t cgroup2 cgroup2 /sys/fs/cgroup
			systemd-nspawn --quiet --boot --directory "$0" --machine "$1" --register=no --keep-unit --console=pipe \
				--resolv-conf=off --timezone=off --link-journal=no >>"$0.log" 2>&1; exit`, s.disk(n), fmt.Sprint("m", n))
		s.must(s.machines[n].Start())
	}
	for _, n := range numbers {
		s.until(fmt.Sprint("the boot of machine ", n), func() bool {
			if !s.populated(n) && s.ended(n) {
				log, _ := os.ReadFile(s.disk(n) + ".log")
				s.Fatalf("machine %d does not boot:\n%s", n, log)
			}
			state, _ := s.try(n, "systemctl is-system-running")
			return state == "running\n" || state == "degraded\n"
		})
	}
}

// populated reports whether a process of the machine runs.
func (s *site) populated(n int) bool {
	events, _ := os.ReadFile(s.group(n) + "/cgroup.events")
	return bytes.Contains(events, []byte("populated 1"))
}

// ended reports whether nspawn has exited.
func (s *site) ended(n int) bool {
	var info unix.Siginfo
	err := unix.Waitid(unix.P_PID, s.machines[n].Process.Pid, &info, unix.WEXITED|unix.WNOHANG|unix.WNOWAIT, nil)
	return err != nil || info.Signo != 0
}

// cut ends machines at once. Unlike a real power cut, it loses no write that is still in the kernel's cache.
func (s *site) cut(numbers ...int) {
	for _, n := range numbers {
		_ = os.WriteFile(s.group(n)+"/cgroup.kill", []byte("1"), 0) // it may be off
	}
	for _, n := range numbers {
		if s.machines[n] != nil {
			s.must(removeGroup(s.group(n)))
			_ = s.machines[n].Wait() // it was killed
			s.machines[n] = nil
		}
	}
}

func (s *site) reboot(n int) {
	s.note("machine %d reboots", n)
	_, _ = s.try(n, "sudo systemctl reboot") // the reboot may end the command
	s.until(fmt.Sprint("the shutdown of machine ", n), func() bool { return s.ended(n) })
	s.cut(n)
	s.boot(n)
}

// try runs a script on a machine as the user admin, who may use sudo. psql gets the password of docs/start/install.md.
func (s *site) try(n int, script string) (string, error) {
	first, err := os.ReadFile(s.group(n) + "/payload/init.scope/cgroup.procs")
	if len(first) == 0 {
		return "", fmt.Errorf("machine %d is off: %w", n, err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	out, err := inGroup(ctx, s.group(n)+"/payload/admin", "nsenter", "--target", strings.Fields(string(first))[0], "--all",
		"--root", "--wd", "--setuid", admin, "--setgid", admin, "env", "-i", "HOME=/home/admin", "PATH=/usr/bin",
		"LANG=C.UTF-8", "PGPASSWORD="+password, "bash", "-ec", "cd; "+script).CombinedOutput()
	s.printed.Write(out)
	return string(out), err
}

// run is try for a script that must succeed.
func (s *site) run(n int, script string) string {
	s.Helper()
	s.note("m%d$ %s", n, script)
	out, err := s.try(n, script)
	if err != nil {
		s.Fatalf("%v\n%s", err, out)
	}
	if strings.Contains(script, "sudo aiondb-ha ") {
		s.Log("\n" + out)
	}
	return out
}

// copy does what scp does for the user admin: it needs the right to read, and keeps the mode.
func (s *site) copy(from int, name string, to int) {
	s.Helper()
	s.run(from, "test -r "+name)
	s.host("cp -p %s/home/admin/%s %s/home/admin/", s.disk(from), name, s.disk(to))
}

// dial connects as a program on a machine would.
func dial(ctx context.Context, n int, network, address string) (conn net.Conn, err error) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // so the thread ends with this goroutine
		var space *os.File
		if space, err = os.Open(fmt.Sprint("/run/netns/m", n)); err != nil {
			return
		}
		defer space.Close()
		if err = unix.Setns(int(space.Fd()), unix.CLONE_NEWNET); err == nil {
			conn, err = new(net.Dialer).DialContext(ctx, network, address)
		}
	}()
	<-done
	return conn, err
}
