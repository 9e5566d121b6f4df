package repo

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path"
	"slices"
	"strings"
	"testing"
)

// outsideTheNode lists the packages that need not derive their durations from internal/pace, besides unpaced.
var outsideTheNode = []string{"cmd/...", "examples/...", "internal/lab/...", "internal/pace", "internal/proxy",
	"internal/term", "migrate/...", "raftnode"}

// ownDurations lists, for each package, the declarations that may have a length of their own.
var ownDurations = map[string][]string{
	// settings, with their limits and profiles
	"": {"DefaultHealthCheckInterval", "DefaultHealthCheckTimeout", "DefaultElectionTimeout", "MinHealthCheckTimeout",
		"MaxElectionTimeout", "MaxDrainTimeout", "Times"},
	"gossip": {"MinInterval"},
	// the calendar
	"internal/credentials":     {"issuedLifetime", "clockSlack", "warningInterval", "ExpiryWarning"},
	"internal/credentials/pki": {"backdated"},
	"internal/httpapi":         {"SessionLifetime", "snapshotTimeout"},
	"postgres/internal/conf":   {"EnableTLS"},
	// a setting of the server, and units
	"aiondb":            {"withAside"},
	"internal/demodb":   {"ageMS"},
	"internal/exporter": {"CollectLibraries"},
}

// TestDurationsDeriveFromClasses fails if a part of the node writes a length of time as a number and a unit.
func TestDurationsDeriveFromClasses(t *testing.T) {
	for _, p := range list(t, "./...") {
		dir := strings.TrimPrefix(strings.TrimPrefix(p.ImportPath, module), "/")
		if slices.ContainsFunc(slices.Concat(outsideTheNode, unpaced), func(u string) bool { return matches(u, dir) }) {
			continue
		}
		unused := slices.Clone(ownDurations[dir])
		for _, file := range p.GoFiles {
			for _, name := range bareDurations(t, readFile(t, path.Join(dir, file))) {
				unused = slices.DeleteFunc(unused, func(own string) bool { return own == name })
				if !slices.Contains(ownDurations[dir], name) {
					t.Errorf("%s: %s has a bare duration: use a class of internal/pace", path.Join(dir, file), name)
				}
			}
		}
		if len(unused) > 0 {
			t.Errorf("%q in %q have no durations of their own: remove them from ownDurations", unused, dir)
		}
	}
}

func TestBareDurationsAreFound(t *testing.T) {
	got := bareDurations(t, `package p
		const a, b = pace.Poll, 2 * time.Second
		var c = time.Duration(5) * time.Minute
		func wait() { <-time.After(time.Millisecond) }
		func units(d time.Duration, ms int) {
			_, _, _ = d.Round(100 * time.Microsecond), d / time.Second, time.Duration(ms) * time.Millisecond
		}`)
	if want := []string{"a", "c", "wait"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// bareDurations returns the first name of each declaration that uses a unit of time as a length.
func bareDurations(t *testing.T, source string) (names []string) {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), "", source, 0)
	if err != nil {
		t.Fatal(err)
	}
	ast.Inspect(file, func(n ast.Node) bool {
		var name *ast.Ident
		switch n := n.(type) {
		case *ast.FuncDecl:
			name = n.Name
		case *ast.ValueSpec:
			name = n.Names[0]
		default:
			return true
		}
		if hasLength(n) {
			names = append(names, name.Name)
		}
		return false
	})
	return names
}

// hasLength reports whether code uses a unit of time other than to round or to convert.
func hasLength(code ast.Node) (found bool) {
	ast.Inspect(code, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.CallExpr:
			if method, is := n.Fun.(*ast.SelectorExpr); is && (method.Sel.Name == "Round" || method.Sel.Name == "Truncate") {
				found = found || hasLength(method.X)
				return false
			}
		case *ast.BinaryExpr:
			if isUnit(n.Y) && (n.Op == token.QUO || n.Op == token.REM || n.Op == token.MUL && isComputed(n.X)) {
				found = found || hasLength(n.X)
				return false
			}
		case ast.Expr:
			found = found || isUnit(n)
		}
		return true
	})
	return found
}

func isUnit(e ast.Expr) bool {
	s, is := e.(*ast.SelectorExpr)
	if !is {
		return false
	}
	pkg, is := s.X.(*ast.Ident)
	return is && pkg.Name == "time" &&
		slices.Contains([]string{"Microsecond", "Millisecond", "Second", "Minute", "Hour"}, s.Sel.Name)
}

// isComputed reports whether a factor depends on more than literals.
func isComputed(e ast.Expr) (computed bool) {
	ast.Inspect(e, func(n ast.Node) bool {
		id, is := n.(*ast.Ident)
		computed = computed || is && id.Name != "time" && id.Name != "Duration"
		return true
	})
	return computed
}
