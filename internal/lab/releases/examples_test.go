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
	each(t, distinct(t, releasesAndCheckout, "examples/embed"), func(t *testing.T, version string) {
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
	for name, versions := range map[string][]string{"store": releases, "kv": releases, "raft17": {first}} {
		t.Run(name, func(t *testing.T) {
			each(t, distinct(t, versions, "examples/"+name), func(t *testing.T, release string) {
				example(t, release, name).run("go", "test", "-vet=off", "./...")
			})
		})
	}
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
	const example = "examples/c/node.c"
	each(t, distinct(t, releases[1:], example, "capi/aiondb_ha.h"), func(t *testing.T, release string) {
		runC(t, filepath.Join(source(t, release), example), source(t, release)+"/capi", filepath.Dir(library(t)))
	})
	for _, release := range distinct(t, releases[1:], example) {
		runC(t, filepath.Join(source(t, release), example), root+"/capi", filepath.Dir(library(t)))
	}
}

func TestRustExamplesFailOver(t *testing.T) {
	need(t, "cargo")
	each(t, distinct(t, releases[1:], "examples/rust-db"), func(t *testing.T, release string) {
		sh := crate(t, release)
		sh.run("cargo", "build")
		inSource(t, release).run("go", "build", "-o", sh.dir, "./examples/rust-db/tour")
		sh.env = append(sh.env, "TMPDIR=/dev/shm") // a busy disk would cause more failovers
		sh.run("./tour", "-database", scratch+"/cargo/debug/program", "-tool", binary(t, checkout),
			"-kills=1", "-stops=0", "-cuts=0")
	})
}
