package e2e

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/aiondb/aiondb-ha/internal/lab/freeport"
	"github.com/aiondb/aiondb-ha/postgres"
)

// podUser is a uid as OpenShift chooses them. It has no name.
const podUser = 1000680000

// podScript makes the root read-only, and becomes the node. It runs in new namespaces for mounts and processes.
const podScript = `mount --make-rprivate /; mount -t proc proc /proc; mount -t tmpfs shm /dev/shm
	mount --bind data data; mount -o remount,bind,ro /; cd /
	exec setpriv --reuid "$1" --regid "$1" --clear-groups --no-new-privs "$2" serve`

// pod is the only node of a cluster, as PID 1 of a container with a volume.
type pod struct {
	t        *testing.T
	dir, bin string
	port     string // of the database
	env      []string
	cmd      *exec.Cmd
}

// A node runs PostgreSQL as PID 1, with a uid without a name, a read-only root and fsGroup.
func TestPod(t *testing.T) {
	bin, err := postgres.FindBin()
	if err != nil {
		t.Skip(err)
	}
	if os.Geteuid() != 0 {
		t.Skip("only root can start a program with another uid")
	}
	if found, _ := filepath.Glob("/usr/lib*/*/libnss_wrapper.so"); len(found) == 0 {
		t.Skip("libnss-wrapper is not installed")
	}
	p := newPod(t, bin)
	p.start()
	p.awaitAnswer("CREATE TABLE IF NOT EXISTS t AS SELECT 'kept' AS word; TABLE t", "kept")

	_, _ = p.sql("DO $$BEGIN RAISE WARNING 'for the output of the pod'; END$$")
	await(t, "the server's log in the output", func() bool {
		return strings.Contains(p.log(), "WARNING:  for the output of the pod")
	})

	before := p.processes()
	for pid, state := range before {
		if strings.HasPrefix(state, "(postgres) ") {
			p.must(syscall.Kill(pid, syscall.SIGKILL))
		}
	}
	p.awaitAnswer("TABLE t", "kept")
	await(t, "no zombies", func() bool { return !strings.Contains(fmt.Sprint(p.processes()), ") Z") })
	if !strings.Contains(p.log(), "signal: killed") {
		t.Errorf("the node has not got the exit status of its server, of %v", before)
	}

	p.must(p.cmd.Process.Signal(syscall.SIGTERM))
	p.must(p.cmd.Wait())
	p.start()
	p.awaitAnswer("SELECT word || current_setting('ssl') FROM t", "kepton")
}

func newPod(t *testing.T, bin string) *pod {
	data := freeport.Addr(t)
	p := &pod{t: t, dir: postgresHome(t), bin: bin, port: data[strings.LastIndexByte(data, ':')+1:]}
	p.env = []string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin", "GORACE=" + os.Getenv("GORACE"), "AIONDB_HA_NODE_ID=1",
		"AIONDB_HA_CLUSTER_NODES=" + freeport.Addr(t), "AIONDB_HA_API_ADDR=127.0.0.1:0", "AIONDB_HA_DATA_ADDR=" + data,
		"AIONDB_HA_AUTH_TOKEN=0123456789abcdef0123456789abcdef", "AIONDB_HA_DATA_DIR=" + p.dir + "/data",
		"AIONDB_HA_ENGINE=postgres", "AIONDB_HA_PG_BIN=" + bin, "AIONDB_HA_PG_FORWARD_LOG=true",
		"AIONDB_HA_LEASE_FILE=/dev/shm/lease", "AIONDB_HA_EXIT_WITH_STDIN=1"}
	program, err := os.ReadFile(binary) // only root can enter its directory
	p.must(errors.Join(err, os.WriteFile(p.dir+"/aiondb-ha", program, 0o755), os.Chmod(p.dir+"/aiondb-ha", 0o755),
		os.Mkdir(p.dir+"/data", 0o755)))
	t.Cleanup(func() {
		if p.cmd != nil && p.cmd.Process != nil {
			_ = p.cmd.Process.Kill()
			_ = p.cmd.Wait()
		}
		if t.Failed() || strings.Contains(p.log(), "DATA RACE") {
			t.Errorf("the output of the pod:\n%s", p.log())
		}
	})
	return p
}

func (p *pod) must(err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatal(err)
	}
}

// start does to the volume what a kubelet does for fsGroup, and starts the node.
func (p *pod) start() {
	p.t.Helper()
	p.must(filepath.WalkDir(p.dir+"/data", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.Type()&fs.ModeSymlink != 0 {
			return err
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		mode := info.Mode() | 0o660
		if entry.IsDir() {
			mode |= fs.ModeSetgid | 0o110
		}
		return errors.Join(os.Chown(path, -1, podUser), os.Chmod(path, mode))
	}))
	log, err := os.OpenFile(p.dir+"/log", os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	p.must(err)
	defer log.Close()
	p.cmd = exec.Command("sh", "-ec", podScript, "pod", strconv.Itoa(podUser), p.dir+"/aiondb-ha")
	p.cmd.Dir, p.cmd.Env, p.cmd.Stdout, p.cmd.Stderr = p.dir, p.env, log, log
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNS | syscall.CLONE_NEWPID}
	_, err = p.cmd.StdinPipe() // it ends with this process, and the node with it
	p.must(errors.Join(err, p.cmd.Start()))
}

func (p *pod) log() string {
	text, _ := os.ReadFile(p.dir + "/log")
	return string(text)
}

// processes returns the name and the state of each child of the node, such as "(postgres) S".
func (p *pod) processes() map[int]string {
	children := map[int]string{}
	paths, _ := filepath.Glob("/proc/[0-9]*/stat")
	for _, path := range paths {
		var pid, parent int
		var name, state string
		text, _ := os.ReadFile(path)
		if _, _ = fmt.Sscan(string(text), &pid, &name, &state, &parent); parent == p.cmd.Process.Pid {
			children[pid] = name + " " + state
		}
	}
	return children
}

// sql runs statements as the pod's user, like kubectl exec.
func (p *pod) sql(statements string) (string, error) {
	psql := exec.CommandContext(within(p.t, patience), p.bin+"/psql", "-XAtq", "-h", p.dir+"/data/postgres", "-p", p.port,
		"-U", "postgres", "-c", statements)
	psql.Dir, psql.Env = "/", []string{"HOME=/"}
	psql.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: podUser, Gid: podUser}}
	out, err := psql.Output()
	return strings.TrimSpace(string(out)), err
}

func (p *pod) awaitAnswer(statements, want string) {
	p.t.Helper()
	await(p.t, statements, func() bool {
		if _, err := os.Stat(p.dir + "/data/postgres/.s.PGSQL." + p.port); err != nil {
			return false
		}
		got, _ := p.sql(statements)
		return got == want
	})
}
