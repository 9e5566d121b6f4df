package releases

import (
	"debug/buildinfo"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
)

// ownModuleCache returns variables that keep the commits of a test out of the user's module cache. What
// that cache has is not downloaded again.
func ownModuleCache(t *testing.T) []string {
	cache, proxy, _ := strings.Cut(in(t, "").run("go", "env", "GOMODCACHE", "GOPROXY"), "\n")
	return []string{"GOSUMDB=off", "GOMODCACHE=" + filepath.Join(scratch, "modules"),
		"GOPROXY=file://" + cache + "/cache/download," + proxy}
}

// published returns a bare clone without tags. Work in progress is committed and pinned in it first;
// `tools/pin --check` tells whether that changes anything.
func published(t *testing.T) string {
	needHistory(t)
	return cached("published.git", func(bare string) {
		sh := in(t, t.TempDir(), ownModuleCache(t)...)
		sh.run("git", "clone", "--no-tags", "--single-branch", "-c", "user.name=test", "-c", "user.email=test@localhost",
			"-c", "commit.gpgSign=false", root, ".")
		sh.run("git", "checkout", "-B", "main")
		sh.run("git", "--work-tree", root, "add", "--all")
		if sh.run("git", "diff", "--cached", "--name-only") != "" {
			sh.run("git", "commit", "-m", "Work in progress")
			sh.run("git", "reset", "--hard")
		}
		if sh.command("tools/pin", "--check").Run() != nil {
			sh.run("tools/pin")
		}
		sh.run("git", "clone", "--bare", "--no-tags", ".", bare)
	})
}

// user returns an empty directory outside the checkout, from which our address leads to published.
func user(t *testing.T) shell {
	dir := t.TempDir()
	return in(t, dir, append(ownModuleCache(t), "GOWORK=off", "GONOPROXY="+module, "GOBIN="+dir, "GIT_CONFIG_COUNT=1",
		"GIT_CONFIG_KEY_0=url.file://"+published(t)+".insteadOf", "GIT_CONFIG_VALUE_0=https://"+module)...)
}

// checkServes lets a program run a node that stores a row.
func checkServes(t *testing.T, program string) {
	t.Helper()
	c := newCluster(t, localcluster.Config{Nodes: 1, Binary: program})
	check(t, c.Write(soon(t), start(t, c).ID, "k", "v"))
	if rows, err := c.Dump(soon(t), 1); rows["k"] != "v" {
		t.Errorf("the rows are %v, %v", rows, err)
	}
}

func TestInstallBinary(t *testing.T) {
	sh := user(t)
	sh.run("go", "install", module+"/cmd/aiondb-ha@latest")
	checkServes(t, filepath.Join(sh.dir, "aiondb-ha"))

	// The workspace may select newer dependencies than go.mod. The tests would then run on others than users.
	uses := func(program string) []string {
		return matches(`dep\t(\S+\t\S+)`, sh.run("go", "version", "-m", program))
	}
	for _, dependency := range missing(uses("aiondb-ha"), uses(binary(t, checkout))) {
		if !strings.HasPrefix(dependency, module) {
			t.Errorf("go.mod selects %s, and the workspace another version: set that in go.mod", dependency)
		}
	}
}

func TestCloneBuildsWithoutTheWorkspace(t *testing.T) {
	sh := user(t)
	sh.run("git", "clone", published(t), ".")
	sh.run("go", "build", "-o", os.DevNull, "./cmd/aiondb-ha")
	sh.run("go", "-C", "jsonlstore", "build", ".")
	checkNoEtcd(sh)
}

// checkNoEtcd fails if a module depends on coreos/etcd, whose version 3.3 every scanner reports.
func checkNoEtcd(sh shell) {
	if strings.Contains(sh.run("go", "mod", "graph"), "coreos/etcd") {
		sh.t.Error("the program depends on coreos/etcd")
	}
}

// The store forces no newer hashicorp/raft, go-metrics or Go on a program.
func TestInstallStore(t *testing.T) {
	for goVersion, others := range map[string][]string{
		"1.24.0": {"github.com/hashicorp/raft@v1.7.3", "github.com/hashicorp/serf/serf@v0.10.2"},
		"1.25.0": {"github.com/hashicorp/raft@v1.8.0"},
	} {
		sh := user(t)
		sh.write("go.mod", "module example.org/program\ngo "+goVersion+"\n")
		sh.write("main.go", read(t, root, "examples/store/main.go"))
		for i, other := range others {
			sh.write(fmt.Sprintf("other%d.go", i), fmt.Sprintf("package main\nimport _ %q", strings.Split(other, "@")[0]))
		}
		sh.run("go", append([]string{"get"}, others...)...)
		versions := func() []string { return strings.Split(sh.run("go", "list", "-m", "go", "all"), "\n") }
		before := versions()
		sh.run("go", "get", module+"/jsonlstore")
		if raised := missing(before, versions()); len(raised) > 0 {
			t.Errorf("the store has replaced %q", raised)
		}
		checkNoEtcd(sh)
		sh.run("go", "build")
		sh.run("./program", "log", "40")
		if sum := sh.run("./program", "log", "2"); sum != "42" {
			t.Errorf("the sum after a restart is %s", sum)
		}
	}
}

// crate returns a package with a git dependency on ours, and with the example and the tests of a version.
func crate(t *testing.T, version string) shell {
	sh := in(t, t.TempDir(), "AIONDB_HA_LIBRARY="+library(t), "CARGO_HOME="+filepath.Join(scratch, "cargo-home"))
	sh.write("Cargo.toml", "[package]\nname = 'program'\nversion = '0.1.0'\nedition = '2021'\n"+
		"[dependencies]\naiondb-ha = { git = 'file://"+published(t)+"' }\n")
	from := source(t, version)
	sh.run("cp", "-R", from+"/rust/aiondb-ha/tests", from+"/examples/rust-db/src", ".")
	return sh
}

func TestInstallCrate(t *testing.T) {
	need(t, "cargo")
	versions := distinct(t, releasesAndCheckout[1:], "rust/aiondb-ha/tests", "examples/rust-db/src")
	each(t, versions, func(t *testing.T, version string) {
		sh := crate(t, version)
		if out := sh.run("cargo", "test", "--test", "node"); len(matches(`ok\. ([1-9]\d*) passed`, out)) == 0 {
			t.Errorf("no test ran:\n%s", out)
		}
	})
}

// checkLicenses fails if programs contain a module whose license is not among the documents.
func checkLicenses(t *testing.T, documents string, programs ...string) {
	t.Helper()
	licenses := read(t, documents, "THIRD-PARTY-LICENSES")
	for _, program := range programs {
		built, err := buildinfo.ReadFile(program)
		check(t, err)
		for _, m := range built.Deps {
			if !strings.HasPrefix(m.Path, module) && !strings.Contains(licenses, m.Path+"@"+m.Version+": ") {
				t.Errorf("%s contains %s %s without its license", filepath.Base(program), m.Path, m.Version)
			}
		}
	}
	if !strings.Contains(licenses, "Mozilla Public License") {
		t.Error("the text of Raft's license is missing")
	}
}

func TestInstallArchiveAndPackage(t *testing.T) {
	needHistory(t)
	dist := filepath.Join(t.TempDir(), "dist")
	in(t, root, "VERSION=v9.9.9", "PLATFORMS=linux/"+runtime.GOARCH, "GUARDS=installed", "DPKG_DEB_COMPRESSOR_LEVEL=0").
		run("tools/release", dist)
	in(t, dist).run("sha256sum", "--check", "SHA256SUMS")
	use := func(t *testing.T, prefix, documents string) {
		checkLicenses(t, documents, prefix+"/bin/aiondb-ha", prefix+"/lib/libaiondb_ha.so")
		checkServes(t, prefix+"/bin/aiondb-ha")
		runC(t, root+"/examples/c/node.c", prefix+"/include", prefix+"/lib")
	}
	t.Run("archive", func(t *testing.T) {
		name := "aiondb-ha_v9.9.9_linux_" + runtime.GOARCH
		sh := in(t, t.TempDir())
		sh.run("tar", "xzf", filepath.Join(dist, name+".tar.gz"))
		use(t, filepath.Join(sh.dir, name), filepath.Join(sh.dir, name))
	})
	t.Run("deb", func(t *testing.T) { // only unpacked: its scripts would add a user to this machine
		need(t, "dpkg-deb")
		sh := in(t, t.TempDir())
		sh.run("dpkg-deb", "--extract", filepath.Join(dist, "aiondb-ha_v9.9.9_"+runtime.GOARCH+".deb"), ".")
		use(t, sh.dir+"/usr", sh.dir+"/usr/share/doc/aiondb-ha")
		headers, _ := filepath.Glob("/usr/include/postgresql/*/server/postgres.h") // the pattern is valid
		for _, header := range headers {
			major := strings.Split(header, "/")[4]
			sh.run("grep", "-q", "aiondb_guard.lease_file", "usr/lib/postgresql/"+major+"/lib/aiondb_guard-"+major+".so")
		}
	})
}
