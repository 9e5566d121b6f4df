package raftnode

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"testing"
)

// Every Go name in the table of AionDB's names is declared.
func TestNamesExist(t *testing.T) {
	page, err := os.ReadFile("../docs/reference/aiondb-names.md")
	must(t, err)
	names := regexp.MustCompile("`([a-z/]+)\\.([A-Z]\\w+)`").FindAllStringSubmatch(string(page), -1)
	if len(names) < 30 {
		t.Fatalf("only %d names found", len(names))
	}
	packages := map[string]map[string]bool{}
	for _, name := range names {
		if packages[name[1]] == nil {
			packages[name[1]] = declared(t, filepath.Join("..", name[1]))
		}
		if !packages[name[1]][name[2]] {
			t.Errorf("%s does not exist", name[0])
		}
	}
}

func declared(t *testing.T, dir string) map[string]bool {
	files, err := filepath.Glob(dir + "/*.go")
	must(t, err)
	names := map[string]bool{}
	for _, path := range files {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, 0)
		must(t, err)
		ast.Inspect(file, func(n ast.Node) bool {
			switch d := n.(type) {
			case *ast.FuncDecl:
				names[d.Name.Name] = names[d.Name.Name] || d.Recv == nil
				return false
			case *ast.TypeSpec:
				names[d.Name.Name] = true
			case *ast.ValueSpec:
				names[d.Names[0].Name] = true
			}
			return true
		})
	}
	return names
}
