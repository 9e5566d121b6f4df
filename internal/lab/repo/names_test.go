package repo

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// Every package.Name and Type.member in the documents is declared somewhere.
func TestDesignPagesNameCodeThatExists(t *testing.T) {
	declared := declarations(t)
	qualified := regexp.MustCompile("`(?:[a-z]+\\.)?([A-Za-z]+\\.[A-Za-z]+)`")
	// Names without a capital letter are mostly those of files and JSON fields.
	notOurs := regexp.MustCompile(`^(time|io|os|raft|context|errors)\.|^[a-z.]+$|\.(md|toml|lock)$`)
	checked := 0
	for _, page := range documents(t) {
		if page == "docs/operate/upgrading.md" || page == "CHANGELOG.md" { // they list the names of earlier releases
			continue
		}
		for _, found := range qualified.FindAllStringSubmatch(readFile(t, page), -1) {
			if checked++; !declared[found[1]] && !notOurs.MatchString(found[1]) {
				t.Errorf("%s names %s, which is not declared", page, found[0])
			}
		}
	}
	if checked < 40 {
		t.Errorf("only %d names found: does this test still match the form of the pages?", checked)
	}
}

// declarations returns each package.Name, Type.method and Type.field of the repository, without those of tests.
func declarations(t *testing.T) map[string]bool {
	declared := map[string]bool{}
	err := filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && path != "." && (d.Name()[0] == '.' || d.Name() == "bin" || d.Name() == "testdata"):
			return fs.SkipDir
		case !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go"):
			return nil
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err == nil {
			declare(file, declared)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return declared
}

func declare(file *ast.File, declared map[string]bool) {
	add := func(owner *ast.Ident, names ...*ast.Ident) {
		for _, name := range names {
			declared[owner.Name+"."+name.Name] = true
		}
	}
	ast.Inspect(file, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.ValueSpec:
			add(file.Name, node.Names...)
		case *ast.TypeSpec:
			add(file.Name, node.Name)
			for part := range ast.Preorder(node.Type) {
				if field, is := part.(*ast.Field); is {
					add(node.Name, field.Names...)
				}
			}
		case *ast.FuncDecl:
			if node.Recv == nil {
				add(file.Name, node.Name)
				break
			}
			for part := range ast.Preorder(node.Recv.List[0].Type) {
				if receiver, is := part.(*ast.Ident); is {
					add(receiver, node.Name)
				}
			}
		default:
			return true
		}
		return false
	})
}

// The layout names every package, or one that contains it.
func TestLayoutListsEveryPackage(t *testing.T) {
	layout := readFile(t, "docs/design/adr/0001-layout.md")
	top, _ := filepath.Glob("*/*.go")
	inner, _ := filepath.Glob("internal/*/*.go")
	seen := map[string]bool{"bin": true}
	for _, file := range append(top, inner...) {
		if dir := filepath.Dir(file); !seen[dir] && !strings.Contains(layout, "`"+dir+"`") {
			seen[dir] = true
			t.Errorf("the table in docs/design/adr/0001-layout.md lacks %s", dir)
		}
	}
}
