package repo

import (
	"encoding/json"
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"os/exec"
	"path"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/aiondb/aiondb-ha"

// layers lists the packages of this module and the other modules that a package may
// import. The standard library is always allowed. docs/design/adr/0001-layout.md gives the
// reasons.
var layers = map[string][]string{
	"protocol":          {},
	"api":               {"protocol"},
	"health":            {"protocol"},
	"election":          {"protocol"},
	"fencing":           {"protocol"},
	"fencing/leasefile": {"protocol", "fencing", "internal/clock"},
	"fencing/bootclock": {"internal/clock"},
	"fsm/command":       {"protocol"},
	"failover": {"protocol", "health", "fencing", "election", "failover/machine", "internal/pace",
		"internal/plan/succession", "internal/plan/ops/...", "github.com/hashicorp/go-hclog"},
	"failover/machine": {"protocol", "health", "election", "fencing", "internal/plan/succession"},
	"fsm":              {"protocol", "fsm/command", "github.com/hashicorp/raft", "github.com/hashicorp/go-hclog"},
	"failover/consensus": {"protocol", "failover", "failover/machine", "fencing", "fsm", "fsm/command",
		"internal/failstop", "internal/raftfuture", "internal/raftversion",
		"github.com/hashicorp/raft", "github.com/hashicorp/go-hclog"},
	"failover/attach": {"protocol", "failover", "fencing", "fencing/bootclock", "internal/leader", "internal/raftfuture",
		"github.com/hashicorp/raft", "github.com/hashicorp/go-hclog"},
	"postgres": {"protocol", "failover", "postgres/internal/...", "internal/pgwire", "internal/plan/upgrade",
		"internal/plan/ops/...", "internal/plan/archiving", "internal/findings/codes", "github.com/hashicorp/go-hclog"},
	"aiondb": {"protocol", "failover", "fencing", "aiondb/internal/format", "aiondb/internal/gate",
		"aiondb/internal/reach", "aiondb/internal/schedule",
		"aiondb/internal/catalog", "aiondb/internal/inventory", "internal/findings/codes", "internal/plan/ops/...",
		"aiondb/internal/mirror", "internal/replog", "internal/durable", "internal/clock", "internal/term",
		"internal/textinput", "github.com/hashicorp/go-hclog", "github.com/jackc/pgx/v5"},
	"postgres/internal/decide": {"protocol", "internal/pgwire"},
	"postgres/internal/files":  {"internal/durable", "golang.org/x/sys/unix"},
	"postgres/internal/wal":    {"protocol", "postgres/internal/files", "internal/durable"},
	"postgres/internal/stream": {"protocol", "postgres/internal/files", "internal/pgwire", "github.com/hashicorp/go-hclog",
		"postgres/internal/decide", "golang.org/x/sys/unix"},
	"internal/failstop": {"logstore", "internal/durable", "github.com/hashicorp/raft"},
	"internal/leader":   {"protocol", "failover", "fencing", "internal/plan/ops"},
	"internal/position": {"protocol"},
	"internal/pace":     {"protocol"},
	"internal/pgwire":   {"internal/rawio"},
	"internal/rawio":    {"golang.org/x/sys/unix"},
	"internal/priority": {"protocol", "golang.org/x/sys/unix"},
	"postgres/guard":    {},
	"internal/backrest": {"protocol", "internal/plan/archiving", "internal/textinput"},
	"internal/custody":  {"protocol"},
	"internal/proxy": {"protocol", "api", "internal/logonce", "github.com/hashicorp/go-hclog", "github.com/jackc/pgx/v5",
		"github.com/prometheus/client_golang", "golang.org/x/sys/unix", "internal/rawio", "internal/durable"},
	"internal/plan/succession": {"protocol", "election", "internal/plan/ops"},
	"internal/plan/archiving":  {"protocol"},
	"internal/plan/ops":        {"protocol"},
	"internal/plan/ops/engine": {"protocol", "internal/plan/ops"},
	"internal/plan/ops/dry":    {"protocol"},
	"internal/plan/progress":   {"protocol", "fsm", "internal/plan/ops", "internal/plan/upgrade"},
	"internal/plan/upgrade":    {"protocol"},
	"internal/plan":            {"protocol", "fsm", "failover/machine", "internal/plan/ops"},
	"internal/findings":        {"protocol", "api", "fsm", "internal/plan/...", "internal/findings/codes"},
	"internal/findings/codes":  {"protocol"},
	"internal/core": {"internal/core/...",
		"internal/custody", "internal/durable", "internal/failstop", "internal/pace", "internal/plan",
		"internal/plan/succession", "internal/plan/upgrade", "internal/plan/ops/...", "internal/plan/archiving",
		"internal/findings", "internal/plan/progress",
		"protocol", "health", "fencing", "failover", "failover/machine", "failover/consensus", "fsm",
		"fsm/command", "logstore", "github.com/hashicorp/raft", "github.com/hashicorp/go-hclog"},
	"logstore":           {"github.com/hashicorp/raft"},
	"logstore/storetest": {"logstore", "github.com/hashicorp/raft"},
	"migrate/boltstore":  {"logstore", "github.com/hashicorp/raft", "github.com/hashicorp/go-msgpack", "go.etcd.io/bbolt"},
	"migrate":            {"logstore", "migrate/boltstore", "migrate/walstore", "jsonlstore", "internal/durable"},
	"migrate/walstore":   {"logstore", "migrate/boltstore", "github.com/hashicorp/raft", "go.etcd.io/bbolt"},
	"jsonlstore": {"logstore", "jsonlstore/vfs", "jsonlstore/internal/...",
		"github.com/hashicorp/raft", "github.com/hashicorp/go-hclog",
		"github.com/hashicorp/go-metrics", "golang.org/x/sys"},
	"gossip": {"protocol", "health", "internal/hosts", "internal/pace", "github.com/hashicorp/memberlist",
		"github.com/hashicorp/go-hclog"},
	"jsonlstore/vfs": {"golang.org/x/sys"},

	"raftnode": {"protocol", "fsm/command", "logstore", "jsonlstore", "internal/failstop", "github.com/hashicorp/raft",
		"github.com/hashicorp/go-hclog"},
	"jsonlstore/logview": {"github.com/hashicorp/raft"},
}

// unpaced lists the packages that keep their own durations. All others may import internal/pace and
// internal/position.
var unpaced = []string{"api", "fencing/...", "jsonlstore/...", "logstore/..."}

// belowRoot lists the internal packages that the root package may use, and that
// must not import it. The other internal packages, cmd and examples may.
var belowRoot = []string{
	"internal/apiview",
	"internal/clock",
	"internal/core",
	"internal/credentials",
	"internal/credentials/pki",
	"internal/demodb",
	"internal/exporter",
	"internal/hosts",
	"internal/httpapi",
	"internal/lab/fakenode",
	"internal/httpapi/metrics",
	"internal/logonce",
	"internal/overview",
	"internal/pgwire",
	"internal/priority",
	"internal/rawio",
	"internal/replog",
	"internal/lab/sim",
	"internal/statedir",
	"internal/term",
	"internal/textinput",
	"internal/transport",
	"jsonlstore/vfs",
}

type listedPackage struct {
	ImportPath string
	Imports    []string
	Standard   bool
	GoFiles    []string
}

// TestImportsPointDown checks the imports of all packages against layers.
func TestImportsPointDown(t *testing.T) {
	for _, p := range list(t, "work") {
		pkg := strings.TrimPrefix(strings.TrimPrefix(p.ImportPath, module), "/")
		allowed, strict := layers[pkg]
		if !strict {
			allowed, strict = belowRoom(pkg)
		}
		if !strict {
			allowed, strict = belowCoreRoom(pkg)
		}
		for _, imp := range p.Imports {
			ours := strings.TrimPrefix(imp, module+"/")
			switch {
			case imp == module && (slices.Contains(belowRoot, pkg) || strict):
				t.Errorf("%s imports the root package: only cmd, examples and the internal packages above the root may", pkg)
			case strings.HasPrefix(ours, "internal/core/") && !matches("internal/core/...", pkg):
				t.Errorf("%s imports %s: only internal/core may use its rooms", pkg, imp)
			case !strict || !strings.Contains(imp, "."):
			case (ours == "internal/pace" || ours == "internal/position") &&
				!slices.ContainsFunc(unpaced, func(u string) bool { return matches(u, pkg) }):
			case !slices.ContainsFunc(allowed,
				func(a string) bool { return matches(a, ours) || strings.HasPrefix(imp, a+"/") }):
				t.Errorf("%s imports %s: docs/design/adr/0001-layout.md does not allow it", pkg, imp)
			}
		}
	}
}

// matches reports whether pkg is pattern, or lies in the tree that a pattern with "/..." names.
func matches(pattern, pkg string) bool {
	top, tree := strings.CutSuffix(pattern, "/...")
	return pkg == top || tree && strings.HasPrefix(pkg, top+"/")
}

// TestNodesDoNotImportLab keeps what tests nodes out of their parts.
func TestNodesDoNotImportLab(t *testing.T) {
	users := []string{"internal/lab/...", "cmd/...", "examples/..."}
	for _, p := range list(t, "work") {
		if slices.ContainsFunc(users, func(u string) bool { return matches(module+"/"+u, p.ImportPath) }) {
			continue
		}
		for _, imp := range p.Imports {
			if matches(module+"/internal/lab/...", imp) {
				t.Errorf("%s imports %s: only %q and tests may", p.ImportPath, imp, users)
			}
		}
	}
}

// TestSmallDependencies fails if a package that is useful alone depends on more
// modules than intended.
func TestSmallDependencies(t *testing.T) {
	raft := []string{"github.com/hashicorp/raft", "github.com/hashicorp/go-hclog", "github.com/hashicorp/go-metrics",
		"github.com/hashicorp/go-msgpack", "github.com/hashicorp/go-immutable-radix", "github.com/hashicorp/golang-lru",
		"github.com/fatih/color", "github.com/mattn", "golang.org/x/sys"}
	for pkg, allowed := range map[string][]string{"fencing": nil, "fencing/leasefile": {"golang.org/x/sys"},
		"protocol": nil, "api": nil, "election": nil, "failover/machine": nil, "health": nil, "fsm/command": nil,
		"logstore": raft, "jsonlstore": raft, "failover/attach": raft} {
		for _, dep := range list(t, "-deps", "./"+pkg) {
			if dep.Standard || strings.HasPrefix(dep.ImportPath, module) {
				continue
			}
			if !slices.ContainsFunc(allowed,
				func(a string) bool { return dep.ImportPath == a || strings.HasPrefix(dep.ImportPath, a+"/") }) {
				t.Errorf("%s now depends on %s", path.Join(module, pkg), dep.ImportPath)
			}
		}
	}
}

func list(t *testing.T, args ...string) []listedPackage {
	t.Helper()
	cmd := exec.Command("go", append([]string{"list", "-json=ImportPath,Imports,Standard,GoFiles"}, args...)...)
	out, err := cmd.Output()
	if err != nil {
		var exit *exec.ExitError
		if errors.As(err, &exit) {
			t.Fatalf("go list: %v\n%s", err, exit.Stderr)
		}
		t.Fatal(err)
	}
	var packages []listedPackage
	for dec := json.NewDecoder(strings.NewReader(string(out))); ; {
		var p listedPackage
		if err := dec.Decode(&p); errors.Is(err, io.EOF) {
			return packages
		} else if err != nil {
			t.Fatal(err)
		}
		packages = append(packages, p)
	}
}

// TestRaftStartsInOnePlace fails if a second package puts a node together. The simulator
// would then test a copy of the product.
func TestRaftStartsInOnePlace(t *testing.T) {
	want := []string{
		"failover/consensus/consensus.go",
		"internal/failstop/raft.go",           // for the first and the last of these
		"internal/lab/raftcluster/cluster.go", // tests stores with plain Raft
		"raftnode/node.go",                    // plain Raft for callers that carry its messages
	}
	var found []string
	for _, p := range list(t, "./...") {
		dir := strings.TrimPrefix(strings.TrimPrefix(p.ImportPath, module), "/")
		if strings.HasPrefix(dir, "examples/") {
			continue
		}
		for _, file := range p.GoFiles {
			parsed, err := parser.ParseFile(token.NewFileSet(), path.Join(dir, file), nil, 0)
			if err != nil {
				t.Fatal(err)
			}
			ast.Inspect(parsed, func(n ast.Node) bool {
				if s, is := n.(*ast.SelectorExpr); is && s.Sel.Name == "NewRaft" {
					found = append(found, path.Join(dir, file))
				}
				return true
			})
		}
	}
	if !slices.Equal(found, want) {
		t.Errorf("raft.NewRaft is called in %q, want %q", found, want)
	}
}

// A program that embeds a node does not link the client library of Prometheus.
func TestEmbeddersDoNotLinkPrometheus(t *testing.T) {
	for _, p := range list(t, "-deps", module) {
		if strings.HasPrefix(p.ImportPath, "github.com/prometheus/") {
			t.Errorf("the root package depends on %s: use it in internal/exporter only", p.ImportPath)
		}
	}
}
