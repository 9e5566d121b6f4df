package main

import (
	"flag"
	"io/fs"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/aiondb/aiondb-ha/postgres"
)

const (
	// checkUserEnv makes the test program run serve --check as the user with that ID.
	checkUserEnv = "TEST_CHECK_AS"
	// stranger is the ID of a user who is neither root nor that of PostgreSQL.
	stranger = 65534
	// elsewhere makes the node that of another machine. The address is reserved for documentation.
	elsewhere = " --cluster-nodes=192.0.2.1:7600"

	refused, warned, noted, accepted = "refused", "warned", "noted", "accepted"
)

// TestCheckChild is the process that checkBench.run starts. It has its own mounts, of which ro is read-only.
func TestCheckChild(t *testing.T) {
	uid, err := strconv.Atoi(os.Getenv(checkUserEnv))
	if err != nil {
		return
	}
	must(t, syscall.Mount("none", "ro", "tmpfs", syscall.MS_RDONLY, "mode=755"))
	must(t, syscall.Setgroups(nil))
	must(t, syscall.Setgid(uid))
	must(t, syscall.Setuid(uid))
	a := &app{ctx: t.Context(), stdin: os.Stdin, stdout: os.Stdout, stderr: os.Stderr, environ: os.Environ()}
	os.Exit(a.run(flag.Args()))
}

// checkBench is a directory with places that a node can and cannot use.
type checkBench struct{ dir string }

// checkCase is one run of serve --check. In flags, @ stands for the directory of the bench.
type checkCase struct {
	uid               int
	flags, want, says string
}

func newCheckBench(t *testing.T) checkBench {
	probe := exec.Command("true")
	probe.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS}
	if err := probe.Run(); err != nil {
		t.Skip("needs root, with the right to mount:", err)
	}
	// Not t.TempDir: its paths are too long for a socket, and only this user can enter them.
	dir, err := os.MkdirTemp("/tmp", "check-")
	must(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	b := checkBench{dir}
	for name, mode := range map[string]fs.FileMode{".": 0o755, "ro": 0o755, "empty": 0o755, "private": 0o700,
		"tmp": 0o777, "service": 0o700, "home": 0o755, "locked": 0o500} {
		must(t, os.MkdirAll(filepath.Join(dir, name), mode))
		must(t, os.Chmod(filepath.Join(dir, name), mode))
	}
	for _, name := range []string{"service", "home", "locked"} {
		must(t, os.Chown(filepath.Join(dir, name), stranger, stranger))
	}
	b.write(t, "text", "neither a program nor a lease")
	return b
}

func (b checkBench) write(t *testing.T, name, text string) {
	must(t, os.MkdirAll(filepath.Dir(filepath.Join(b.dir, name)), 0o755))
	must(t, os.WriteFile(filepath.Join(b.dir, name), []byte(text), 0o644))
}

func (b checkBench) files() (paths []string) {
	filepath.WalkDir(b.dir, func(path string, _ fs.DirEntry, _ error) error { paths = append(paths, path); return nil })
	return paths
}

// run runs each case with the common flags, and checks that it leaves no file, not even a temporary one.
func (b checkBench) run(t *testing.T, common string, cases []checkCase) {
	self, err := os.Executable()
	must(t, err)
	for _, c := range cases {
		t.Run(strconv.Itoa(c.uid)+" "+c.flags, func(t *testing.T) {
			args := "-test.run=^TestCheckChild$ -- serve --check --node-id=1 --cluster-nodes=127.0.0.1:7600 --data-dir=@/new "
			cmd := exec.Command(self, strings.Fields(strings.ReplaceAll(args+common+" "+c.flags, "@", b.dir))...)
			cmd.Dir, cmd.SysProcAttr = b.dir, &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS}
			cmd.Env = []string{checkUserEnv + "=" + strconv.Itoa(c.uid), "TMPDIR=" + b.dir + "/tmp",
				"RUNTIME_DIRECTORY=" + b.dir + "/tmp", "PATH=" + os.Getenv("PATH"), "AIONDB_ALLOW_UNENCRYPTED_STORAGE=true",
				"AIONDB_HA_AUTH_TOKEN=0123456789abcdef0123456789abcdef", "AIONDB_HA_API_REQUIRE_TOKEN=true",
				"GORACE=atexit_sleep_ms=0"} // or each child would wait for a second when it ends
			var stdout, stderr strings.Builder
			cmd.Stdout, cmd.Stderr = &stdout, &stderr
			before, got := b.files(), accepted
			if cmd.Run() != nil {
				got = refused
			} else if stderr.Len() > 0 {
				got = warned
			} else if _, notes, found := strings.Cut(stdout.String(), "\nnote "); found {
				got = noted
				stderr.WriteString(notes)
			}
			if got != c.want || !strings.Contains(stderr.String(), strings.ReplaceAll(c.says, "@", b.dir)) {
				t.Errorf("%s, want %s with %q: %s", got, c.want, c.says, &stderr)
			}
			if after := b.files(); !slices.Equal(before, after) {
				t.Errorf("the files were %q, and are %q", before, after)
			}
		})
	}
}

// privilegedPorts skips the test on a machine where every user may listen on port 543.
func privilegedPorts(t *testing.T) {
	text, _ := os.ReadFile("/proc/sys/net/ipv4/ip_unprivileged_port_start")
	if first, _ := strconv.Atoi(strings.TrimSpace(string(text))); first <= 543 {
		t.Skip("port 543 is not privileged here")
	}
}

func TestCheckTriesAddressesAndFiles(t *testing.T) {
	b := newCheckBench(t)
	b.write(t, "old/postgres/data/PG_VERSION", "15")
	b.write(t, "moved/ha/node-1/raft_log.jsonl", "")
	b.write(t, "blank", "")
	b.run(t, "", []checkCase{
		{0, "", accepted, ""},
		{0, "--data-addr=192.0.2.1:5432", refused, "data address 192.0.2.1:5432: bind: cannot assign"},
		{0, "--data-addr=192.0.2.1:5432 --witness", accepted, ""},
		{0, "--api-addr=192.0.2.1:7700", refused, "(--api-addr) to an address of this machine"},
		{0, elsewhere, noted, "192.0.2.1:7600, which is not an address of this machine: correct node_id"},
		{0, "--data-dir=@/moved" + elsewhere, refused, "correct node_id"},
		{0, "--data-dir=@/moved --bind-addr=192.0.2.1", refused, "(--bind-addr) to an address of this machine"},
		{0, "--bind-addr=0.0.0.0 --data-addr=192.0.2.1:5432" + elsewhere, noted, "if the node is to run on this machine"},
		{0, "--data-dir=@/ro/n", refused, "data_dir: cannot write to @/ro: read-only file system"},
		{0, "--data-dir=@/ro/n" + elsewhere, noted, "on this machine: data_dir: cannot write to @/ro"},
		{0, "--data-dir=@/old", refused, "the data of another engine"},
		{0, "--data-dir=@/old --witness", refused, "this node has data in"},
		{0, "--data-dir=@/service", warned, "belongs to another user"},
		{0, "--lease-file=@/ro/x/lease", refused, "lease_file: cannot write to @/ro"},
		{0, "--lease-file=@/text", refused, "@/text is not a lease file"},
		{0, "--lease-file=@/empty", refused, "@/empty is not a lease file"},
		{0, "--lease-file=@/blank", accepted, ""},
		{0, "--fencing-token-path=@/ro/floor", refused, "fencing_token_path: cannot write to @/ro"},
		{0, "--fencing-token-path=@/empty", refused, "is a directory"},
		{stranger, "", warned, "if the node is to run as this user: data_dir: cannot write to @"},
		{stranger, "--data-dir=@/service", accepted, ""},
		{stranger, "--data-dir=@/locked", refused, "data_dir: cannot write to @/locked: permission denied"},
		{stranger, "--data-dir=@/service --lease-file=@/empty/lease", refused, "lease_file: cannot write to @/empty"},
		{stranger, "--data-dir=@/service --lease-file=@/run/lease", warned, "create it before the start"},
	})
	t.Run("ports", func(t *testing.T) {
		privilegedPorts(t)
		b.run(t, "--api-addr=127.0.0.1:543", []checkCase{
			{0, "", accepted, ""},
			{stranger, "--data-dir=@/service", warned, "api_addr: only root or a program with CAP_NET_BIND_SERVICE"},
		})
	})
}

func TestCheckTriesAionDB(t *testing.T) {
	newCheckBench(t).run(t, "--engine=aiondb --aiondb-bin=/bin/true", []checkCase{
		{0, "", accepted, ""},
		{0, "--aiondb-bin=@/missing", refused, "give the path of its program"},
		{0, "--aiondb-bin=@/text", refused, "permission denied"},
		{0, "--aiondb-adopt=@/empty", refused, "@/empty is not a data directory of AionDB"},
		{stranger, "--data-dir=@/tmp/n --aiondb-adopt=@/private", warned, "as this user"},
	})
}

//test:long
func TestCheckTriesPostgres(t *testing.T) {
	bin, err := postgres.FindBin()
	owner, noUser := user.Lookup(postgres.DefaultUser)
	if err != nil || noUser != nil || testing.Short() {
		t.Skip("runs initdb as the user postgres")
	}
	b := newCheckBench(t)
	b.write(t, "v9/postgres/data/PG_VERSION", "9")
	b.write(t, "used/postgres/had-data", "")
	must(t, os.Symlink(bin, b.dir+"/private/bin"))
	common := "--engine=postgres --pg-bin=" + bin
	b.run(t, common, []checkCase{
		{0, "", accepted, ""},
		{0, "--pg-bin=@/empty", refused, "@/empty has no program postgres"},
		{0, "--pg-bin=@/empty --witness", accepted, ""},
		{0, "--pg-bin=@/empty" + elsewhere, noted, "on this machine: pg_bin"},
		{0, "--pg-bin=@/private/bin", refused, "user postgres cannot run the programs"},
		{0, "--data-dir=@/v9", refused, "the data has version 9"},
		{0, "--pg-user=nosuchuser", refused, "there is no user nosuchuser"},
		{0, "--pg-user=nosuchuser" + elsewhere, noted, "there is no user nosuchuser"},
		{0, "--pg-user=root" + elsewhere, refused, "pg_user: PostgreSQL refuses to run as root"},
		{0, "--pg-initdb-options=--wal-segsize=1", accepted, ""},
		{0, "--pg-initdb-options=--locale=xx_XX.UTF-8", refused, "invalid locale name"},
		{0, "--pg-initdb-options=--data-checksums5", refused, "cannot create a database with --data-checksums5"},
		{0, "--data-dir=@/private/n", refused, "cannot enter @/private"},
		{0, "--data-dir=@/service", warned, "belongs to another user"},
		{0, "--pg-adopt=@/empty", refused, "pg_adopt: @/empty has no database"},
		{0, "--pg-adopt=@/v9/postgres/data", refused, "the data has version 9"},
		// A node that has had data uses neither setting.
		{0, "--data-dir=@/used --pg-adopt=@/empty --pg-initdb-options=--locale=xx_XX", accepted, ""},
		{stranger, "--pg-user=postgres", warned, "only root can start programs as another user"},
		{stranger, "--data-dir=@/private/n", warned, "as this user"},
	})
	t.Run("ports", func(t *testing.T) {
		privilegedPorts(t)
		b.run(t, common+" --data-addr=127.0.0.1:543", []checkCase{
			{0, "", refused, "data_addr: PostgreSQL does not run as root"},
			{0, "--data-dir=@/home/n", refused, "choose a port from"},
			{0, "--data-dir=@/home", warned, "as this user: data_addr"},
		})
	})
	t.Run("adoption", func(t *testing.T) {
		uid, _ := strconv.Atoi(owner.Uid)
		initdb := exec.Command(bin+"/initdb", "--no-sync", "--wal-segsize=1", "--no-locale", "-D", b.dir+"/tmp/pg")
		initdb.Dir, initdb.SysProcAttr = b.dir, &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uint32(uid)}}
		must(t, initdb.Run())
		b.run(t, common, []checkCase{{0, "--pg-adopt=@/tmp/pg", accepted, ""}})
		b.write(t, "tmp/pg/recovery.signal", "")
		b.run(t, common, []checkCase{{0, "--pg-adopt=@/tmp/pg", refused, "its restore is not finished"}})
		b.write(t, "tmp/pg/postmaster.pid", "") // the server is still at work
		b.run(t, common, []checkCase{{0, "--pg-adopt=@/tmp/pg", warned, "cannot be adopted now"}})
	})
	t.Run("no room to try", func(t *testing.T) {
		must(t, os.Chmod(b.dir+"/tmp", 0o700))
		b.run(t, common, []checkCase{{0, "--pg-initdb-options=--wal-segsize=1", warned, "set TMPDIR"}})
	})
}

//test:long
func TestCheckBesideTheRunningNode(t *testing.T) {
	dir := t.TempDir()
	variables := []string{"AIONDB_HA_NODE_ID=1", "AIONDB_HA_CLUSTER_NODES=" + freeAddr(t), "AIONDB_HA_DATA_DIR=" + dir,
		"AIONDB_HA_API_ADDR=" + freeAddr(t), "AIONDB_HA_DATA_ADDR=" + freeAddr(t), "AIONDB_HA_LEASE_FILE=lease",
		"AIONDB_HA_AUTH_TOKEN=0123456789abcdef0123456789abcdef"}
	startNode(t, dir, variables...).ready()
	var stdout, stderr strings.Builder
	a := &app{ctx: t.Context(), stdin: strings.NewReader(""), stdout: &stdout, stderr: &stderr, environ: variables}
	if code := a.run([]string{"serve", "--check"}); code != 0 || stderr.Len() > 0 {
		t.Errorf("exit %d: %s", code, &stderr)
	}
}
