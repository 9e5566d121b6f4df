package gate

import (
	"fmt"
	"strings"
	"testing"
)

func TestDivide(t *testing.T) {
	for sql, want := range map[string]string{
		"":                            "[]",
		"SAVEPOINT A; -- end":         "[SAVEPOINT a]",
		`release savepoint "A""b";;`:  `[RELEASE A"b]`,
		"/* /* ; */ */ savepoint `X`": "[SAVEPOINT X]",
		"BEGIN; SAVEPOINT s; DELETE FROM t; ROLLBACK WORK TO SAVEPOINT s; END": "[SAVEPOINT s][ROLLBACK s][ commits]",
		"\u00a0rollback // line\n to savepoint savepoint":                      "[ROLLBACK savepoint]",
		`SELECT ';savepoint s', E'\';savepoint s', $a$;savepoint s $$ $a$, $1`: "[]",
		`SELECT '\'; SAVEPOINT s`:                                              "[SAVEPOINT s]",
		"ROLLBACK AND CHAIN":                                                   "[]",
		"DO $$ BEGIN EXECUTE 'rollback to s'; END $$":                          "[ refused]",
		"DO $$ BEGIN RAISE 'no rollback to speak of'; END $$":                  "[]",
		"CREATE OR REPLACE FUNCTION f() AS 'BEGIN SAVEPOINT s;'":               "[ refused]",
		"DO $$ BEGIN EXECUTE 'roll' || 'back to s'; END $$":                    "[ refused]",
		"PREPARE p AS ROLLBACK TO s":                                           "[ refused]",
		"SAVEPOINT s; EXECUTE undo; COMMIT":                                    "[ refused]",
		"COPY t FROM STDIN; SAVEPOINT s; COMMIT":                               "[ refused]",
		"create extension vector":                                              "[ extensions]",
		"SELECT LO_CREATE(0)":                                                  "[ large objects]",
		"SELECT 'lo_create', lo_get(1)":                                        "[]",
	} {
		var got string
		for _, p := range divide(sql, func(name string) bool { return name == "undo" }) {
			words := []string{p.tag, p.savepoint + p.forgotten}
			if p.commits {
				words[1] = "commits"
			} else if p.refusal != "" {
				words[1] = "refused"
			}
			got += strings.Replace(fmt.Sprint(words), "[ ]", "[]", 1)
		}
		if got != want {
			t.Errorf("%q: %s, want %s", sql, got, want)
		}
	}
}

// The parts are the whole script, and dividing one again changes nothing.
func FuzzDivide(f *testing.F) {
	f.Add("BEGIN; SAVEPOINT \"s\"; SELECT $a$;$a$, E'\\'' /* ; */; ROLLBACK TO s -- ;\n; DO 'x'")
	none := func(string) bool { return false }
	f.Fuzz(func(t *testing.T, sql string) {
		var whole string
		for _, p := range divide(sql, none) {
			if again := divide(p.sql, none); len(again) != 1 || again[0] != p {
				t.Fatalf("%+v became %+v", p, again)
			}
			whole += p.sql
		}
		if whole != sql {
			t.Fatalf("the parts are %q", whole)
		}
	})
}
