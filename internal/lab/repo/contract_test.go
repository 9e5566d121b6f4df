package repo

import (
	"flag"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "TestDatabaseContract copies the contract into doc.go")

// contractBegins is the line of doc.go above the copy.
const contractBegins = "// The contract of a database, copied from package failover by TestDatabaseContract.\n"

// TestDatabaseContract keeps the copy of failover's Database in doc.go complete, so that
// `go doc ha.Database` shows the contract. The structs stay aliases, because both packages
// must have the same type; their fields are in the comments.
func TestDatabaseContract(t *testing.T) {
	const source = "failover/database.go"
	text, err := os.ReadFile(source)
	if err != nil {
		t.Fatal(err)
	}
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, source, text, parser.ParseComments)
	if err != nil {
		t.Fatal(err)
	}
	var want strings.Builder
	want.WriteString(contractBegins)
	for _, decl := range file.Decls {
		types, is := decl.(*ast.GenDecl)
		if !is || types.Tok != token.TYPE {
			continue
		}
		spec := types.Specs[0].(*ast.TypeSpec)
		between := func(from, to token.Pos) string {
			return string(text[files.Position(from).Offset:files.Position(to).Offset])
		}
		if _, isStruct := spec.Type.(*ast.StructType); !isStruct {
			want.WriteString("\n" + between(types.Doc.Pos(), types.End()) + "\n")
			continue
		}
		want.WriteString("\n" + between(types.Doc.Pos(), types.Doc.End()) + "\n//\n")
		for line := range strings.Lines(between(types.Pos(), types.End()) + "\n") {
			want.WriteString(strings.TrimRight("//\t"+line, "\t\n") + "\n")
		}
		want.WriteString("type " + spec.Name.Name + " = failover." + spec.Name.Name + "\n")
	}
	doc, err := os.ReadFile("doc.go")
	if err != nil {
		t.Fatal(err)
	}
	before, _, found := strings.Cut(string(doc), contractBegins)
	if !found {
		t.Fatalf("doc.go has no line %q", contractBegins)
	}
	if string(doc) == before+want.String() {
		return
	}
	if !*update {
		t.Fatalf("%s has changed: run go test -run TestDatabaseContract ./internal/lab/repo -update", source)
	}
	if err := os.WriteFile("doc.go", []byte(before+want.String()), 0o600); err != nil {
		t.Fatal(err)
	}
}
