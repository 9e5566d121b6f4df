package repo

import (
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"path"
	"slices"
	"strings"
	"testing"
)

const (
	// maxPostgresFiles bounds the files of the package postgres without its tests. It has the contract and the commands.
	maxPostgresFiles = 15
	// maxPostgresMethods bounds the methods of each type in the tree of postgres, with those of the types that it embeds.
	maxPostgresMethods = 35
)

// rooms lists the packages in postgres/internal from the lowest to the highest. Each may import only those before it.
// A row in layers allows less.
var rooms = []string{"files", "decide", "wal", "stream", "process", "role", "session", "conf", "password", "data",
	"health", "archive", "replica", "primary", "major"}

// belowRoom returns what a package in postgres/internal may import. One that is not in rooms may import no room.
func belowRoom(pkg string) (allowed []string, isRoom bool) {
	name, isRoom := strings.CutPrefix(pkg, "postgres/internal/")
	allowed = []string{"protocol", "failover", "internal/pgwire", "internal/durable", "internal/priority", "internal/term",
		"internal/plan/archiving", "internal/plan/ops", "internal/plan/upgrade", "internal/findings/codes",
		"github.com/hashicorp/go-hclog", "golang.org/x/sys/unix"}
	for _, room := range rooms[:max(slices.Index(rooms, name), 0)] {
		allowed = append(allowed, "postgres/internal/"+room)
	}
	return allowed, isRoom
}

func TestLayoutListsEveryRoom(t *testing.T) {
	layout := readFile(t, "docs/design/adr/0001-layout.md")
	for _, p := range list(t, "./postgres/internal/...") {
		if name := path.Base(p.ImportPath); !slices.Contains(rooms, name) || !strings.Contains(layout, "| `"+name+"` |") {
			t.Errorf("%s needs a place in rooms, and a row in docs/design/adr/0001-layout.md", p.ImportPath)
		}
	}
}

func TestPostgresStaysSplit(t *testing.T) {
	tree := methodSets{methods: map[string][]string{}, embeds: map[string][]string{}}
	for _, p := range list(t, "./postgres/...") {
		dir := strings.TrimPrefix(p.ImportPath, module+"/")
		if dir == "postgres" && len(p.GoFiles) > maxPostgresFiles {
			t.Errorf("postgres has %d files, at most %d are allowed: put the work into a room", len(p.GoFiles),
				maxPostgresFiles)
		}
		for _, name := range p.GoFiles {
			file, err := parser.ParseFile(token.NewFileSet(), path.Join(dir, name), nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			tree.add(file)
		}
	}
	for _, name := range slices.Concat(slices.Collect(maps.Keys(tree.methods)), slices.Collect(maps.Keys(tree.embeds))) {
		if n := len(tree.of(name, nil)); n > maxPostgresMethods {
			t.Errorf("%s has %d methods, at most %d are allowed: give one of its jobs to a type with its own state", name, n,
				maxPostgresMethods)
		}
	}
	for name, method := range map[string]string{"postgres.DB": "Promote", "process.Server": "Inspect",
		"role.State": "Look"} {
		if !slices.Contains(tree.of(name, nil), method) {
			t.Errorf("the count misses %s.%s: does this test still match the code?", name, method)
		}
	}
}

// methodSets has the methods that types declare and the types that they embed, by names such as "process.Server".
type methodSets struct{ methods, embeds map[string][]string }

func (s methodSets) add(file *ast.File) {
	for node := range ast.Preorder(file) {
		switch node := node.(type) {
		case *ast.FuncDecl:
			if node.Recv != nil {
				owner := typeName(file, node.Recv.List[0].Type)
				s.methods[owner] = append(s.methods[owner], node.Name.Name)
			}
		case *ast.TypeSpec:
			if fields, is := node.Type.(*ast.StructType); is {
				for _, field := range fields.Fields.List {
					if owner := typeName(file, node.Name); field.Names == nil {
						s.embeds[owner] = append(s.embeds[owner], typeName(file, field.Type))
					}
				}
			}
		}
	}
}

// of returns the methods of a type and of all that it embeds. outer has the types that embed it.
func (s methodSets) of(name string, outer []string) []string {
	all := slices.Clone(s.methods[name])
	for _, inner := range s.embeds[name] {
		if !slices.Contains(outer, inner) {
			all = append(all, s.of(inner, append(outer, name))...)
		}
	}
	return all
}

// typeName returns the package and the name of a type, without a pointer or type parameters.
func typeName(file *ast.File, expr ast.Expr) string {
	for node := range ast.Preorder(expr) {
		switch node := node.(type) {
		case *ast.SelectorExpr:
			return node.X.(*ast.Ident).Name + "." + node.Sel.Name
		case *ast.Ident:
			return file.Name.Name + "." + node.Name
		}
	}
	return ""
}
