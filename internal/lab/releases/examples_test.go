package releases

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// example copies an example of a version into a module of a user, and updates it to the published code.
func example(t *testing.T, version, name string) shell {
	sh := user(t)
	check(t, os.CopyFS(sh.dir, os.DirFS(filepath.Join(source(t, version), "examples", name))))
	if _, err := os.Stat(filepath.Join(sh.dir, "go.mod")); err != nil {
		sh.run("go", "mod", "init", "example.org/"+name)
	}
	for _, path := range []string{module, module + "/jsonlstore", module + "/logstore"} {
		sh.run("go", "mod", "edit", "-dropreplace", path, "-droprequire", path)
	}
	sh.run("go", "get", "-t", "./...")
	return sh
}

// This also installs the root package.
func TestEmbedExamplesBecomePrimary(t *testing.T) {
	each(t, append([]string{checkout}, releases...), func(t *testing.T, version string) {
		sh := example(t, version, "embed")
		sh.run("go", "build")
		sh.run(binary(t, checkout), "token", "-o", "secret")
		node := sh.command("./embed", "1", freeAddr(t), "secret", "data")
		node.Stderr = t.Output()
		check(t, node.Start())
		eventually(t, func() error {
			log, _ := sh.command(binary(t, checkout), "log", "cat", "data/ha/node-1").Output()
			if !strings.Contains(string(log), "ha/timing") {
				return errors.New("no primary has committed its timeouts")
			}
			return nil
		})
		check(t, errors.Join(node.Process.Signal(os.Interrupt), node.Wait()))
	})
}

func TestStoreExamplesPassTheirTests(t *testing.T) {
	each(t, releases, func(t *testing.T, release string) {
		names := []string{"store", "kv"}
		if release == first {
			names = append(names, "raft17")
		}
		each(t, names, func(t *testing.T, name string) { example(t, release, name).run("go", "test", "./...") })
	})
}

// runC compiles the example for C, which ends after it has written as primary.
func runC(t *testing.T, file, include, lib string) {
	t.Helper()
	sh := in(t, t.TempDir())
	sh.run("cc", "-Wall", "-Werror", "-I"+include, file, "-L"+lib, "-laiondb_ha", "-Wl,-rpath,"+lib, "-pthread")
	if out := sh.run("./a.out", "data", freeAddr(t)); !strings.Contains(out, "primary") {
		t.Errorf("it printed %q", out)
	}
}

// With the old header, the example stands for a program that is not compiled again.
func TestCExamplesRun(t *testing.T) {
	each(t, releases[1:], func(t *testing.T, release string) {
		for _, header := range []string{release, checkout} {
			runC(t, source(t, release)+"/examples/c/node.c", source(t, header)+"/capi", filepath.Dir(library(t)))
		}
	})
}

func TestRustExamplesFailOver(t *testing.T) {
	need(t, "cargo")
	each(t, releases[1:], func(t *testing.T, release string) {
		sh := crate(t, release)
		sh.run("cargo", "build")
		in(t, source(t, release)).run("go", "build", "-o", sh.dir, "./examples/rust-db/tour")
		sh.env = append(sh.env, "TMPDIR=/dev/shm") // a busy disk would cause more failovers
		sh.run("./tour", "-database", scratch+"/cargo/debug/program", "-tool", binary(t, checkout),
			"-kills=1", "-stops=0", "-cuts=0")
	})
}
