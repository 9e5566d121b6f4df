package kv_test

import (
	"bytes"
	"context"
	"go/scanner"
	"go/token"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/migrate"
)

// runner runs a step and returns its output. The step must succeed and print
// nothing to standard error, where a trial would report differences.
type runner func(name, dir string, args ...string) string

// programs builds all steps once for all tests.
func programs(t *testing.T) (run runner, exec func(name, dir string, args ...string) (out, side string, err error)) {
	t.Helper()
	bin := t.TempDir()
	if out, err := command("go", "build", "-o", bin+string(filepath.Separator), "./...").CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}
	exec = func(name, dir string, args ...string) (string, string, error) {
		var side bytes.Buffer
		cmd := command(filepath.Join(bin, name), append([]string{dir}, args...)...)
		cmd.Stderr = &side
		out, err := cmd.Output()
		return string(out), side.String(), err
	}
	return func(name, dir string, args ...string) string {
		t.Helper()
		out, side, err := exec(name, dir, args...)
		if err != nil || side != "" {
			t.Fatalf("%s %v: %v\n%s", name, args, err, side)
		}
		return out
	}, exec
}

func command(name string, args ...string) *exec.Cmd { return exec.Command(name, args...) }

// runMigrate runs aiondb-ha log migrate.
func runMigrate(t *testing.T, from, to string) {
	t.Helper()
	source, err := migrate.All().Parse(from)
	if err != nil {
		t.Fatal(err)
	}
	target, err := migrate.All().Parse(to)
	if err != nil {
		t.Fatal(err)
	}
	report, err := migrate.Run(context.Background(), source, target, migrate.Options{})
	if err != nil || report.Last == 0 || report.Keys < 3 {
		t.Fatalf("migrating %s to %s: %+v, %v", from, to, report, err)
	}
}

// copyWithoutTrial copies a directory without the log of the trial.
func copyWithoutTrial(t *testing.T, dir string) string {
	t.Helper()
	to := filepath.Join(t.TempDir(), "copy")
	if err := os.CopyFS(to, os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
	if err := os.RemoveAll(filepath.Join(to, "raft")); err != nil {
		t.Fatal(err)
	}
	return to
}

func want(t *testing.T, got string, lines ...string) {
	t.Helper()
	if w := strings.Join(lines, "\n") + "\n"; got != w {
		t.Fatalf("it holds:\n%swant:\n%s", got, w)
	}
}

// checkReadable looks for commands in a log, in order, with jq.
func checkReadable(t *testing.T, path string, commands ...string) {
	t.Helper()
	if _, err := exec.LookPath("jq"); err != nil {
		t.Log("left out: jq is not installed")
		return
	}
	out, err := command("jq", "-c", "[.index, .term, .command]", path).Output()
	if err != nil {
		t.Fatal(err)
	}
	rest := string(out)
	for _, c := range commands {
		_, after, found := strings.Cut(rest, ","+c+"]\n")
		if !found {
			t.Errorf("the log does not contain %s in the right place:\n%s", c, out)
		}
		rest = after
	}
}

// TestSteps moves a log from raft-boltdb and raft-wal to jsonlstore and back, with
// a snapshot in between that stays in place.
func TestSteps(t *testing.T) {
	run, exec := programs(t)
	t.Run("raft-boltdb", func(t *testing.T) {
		dir := t.TempDir()
		db, readable := filepath.Join(dir, "raft.db"), filepath.Join(dir, "raft")
		run("1-raft-boltdb", dir, "put", "a", "1")
		run("1-raft-boltdb", dir, "snapshot")
		run("1-raft-boltdb", dir, "put", "b", "2")

		runMigrate(t, "boltdb:"+db, "jsonl:"+readable)
		run("2-trial", dir, "put", "c", "3")
		if _, side, _ := exec("2-trial", copyWithoutTrial(t, dir), "list"); !strings.Contains(side, "the trial differs") {
			t.Errorf("a trial without a copy of the log reports no difference: %s", side)
		}
		want(t, run("2-trial", dir, "list"), "a=1", "b=2", "c=3")

		// The log of the trial is complete, so no copy is needed.
		run("3-jsonlstore", dir, "put", "d", "4")
		run("3-jsonlstore", dir, "snapshot")
		run("3-jsonlstore", dir, "put", "e", "5")
		want(t, run("3-jsonlstore", dir, "list"), "a=1", "b=2", "c=3", "d=4", "e=5")

		// To go back, the outdated old file is moved away first.
		if err := os.Rename(db, db+".old"); err != nil {
			t.Fatal(err)
		}
		runMigrate(t, "jsonl:"+readable, "boltdb:"+db)
		run("1-raft-boltdb", dir, "put", "f", "6")
		want(t, run("1-raft-boltdb", dir, "list"), "a=1", "b=2", "c=3", "d=4", "e=5", "f=6")
	})
	t.Run("raft-boltdb without a trial", func(t *testing.T) {
		dir := t.TempDir()
		run("1-raft-boltdb", dir, "put", "a", "1")
		runMigrate(t, "boltdb:"+filepath.Join(dir, "raft.db"), "jsonl:"+filepath.Join(dir, "raft"))
		run("3-jsonlstore", dir, "put", "b", "2")
		want(t, run("3-jsonlstore", dir, "get", "a"), "1")
		checkReadable(t, filepath.Join(dir, "raft", "raft_log.jsonl"), `{"key":"a","value":"1"}`, `{"key":"b","value":"2"}`)
		want(t, run("3-jsonlstore", dir, "list"), "a=1", "b=2")
	})
	t.Run("raft-wal", func(t *testing.T) {
		dir := t.TempDir()
		run("wal-before", dir, "put", "a", "1")
		run("wal-before", dir, "snapshot")
		run("wal-before", dir, "put", "b", "2")
		readable := filepath.Join(dir, "raft")
		runMigrate(t, "wal:"+dir, "jsonl:"+readable)
		run("wal-after", dir, "put", "c", "3")
		want(t, run("wal-after", dir, "list"), "a=1", "b=2", "c=3")

		// To go back, the log is written to a new directory, and the snapshots are
		// copied there.
		back := filepath.Join(t.TempDir(), "back")
		runMigrate(t, "jsonl:"+readable, "wal:"+back)
		if err := os.CopyFS(filepath.Join(back, "snapshots"), os.DirFS(filepath.Join(dir, "snapshots"))); err != nil {
			t.Fatal(err)
		}
		run("wal-before", back, "put", "d", "4")
		want(t, run("wal-before", back, "list"), "a=1", "b=2", "c=3", "d=4")
	})
}

// maxChanged bounds the lines of code, without imports, that change when a program
// moves to another store.
const maxChanged = 5

func TestFewLinesChange(t *testing.T) {
	for _, step := range [][2]string{{"1-raft-boltdb", "3-jsonlstore"}, {"wal-before", "wal-after"}} {
		before, after := code(t, step[0]), code(t, step[1])
		if len(before) < 10 {
			t.Fatalf("%s has only %d lines of code", step[0], len(before))
		}
		kept := common(before, after)
		changed := max(len(before), len(after)) - kept
		t.Logf("%s to %s: %d of %d lines", step[0], step[1], changed, len(before))
		if changed == 0 || changed > maxChanged {
			t.Errorf("%s to %s: %d lines change, want 1 to %d\n%s\n---\n%s", step[0], step[1], changed, maxChanged,
				strings.Join(before, "\n"), strings.Join(after, "\n"))
		}
	}
}

// code returns the lines of a program from the first function on, without comments.
func code(t *testing.T, dir string) []string {
	t.Helper()
	src, err := os.ReadFile(filepath.Join(dir, "main.go"))
	if err != nil {
		t.Fatal(err)
	}
	var s scanner.Scanner
	files := token.NewFileSet()
	file := files.AddFile(dir, files.Base(), len(src))
	s.Init(file, src, nil, 0)
	var lines []string
	started, last := false, 0
	for {
		pos, tok, text := s.Scan()
		if tok == token.EOF {
			return lines
		}
		started = started || tok == token.FUNC
		if !started || tok == token.SEMICOLON && text == "\n" {
			continue
		}
		if text == "" {
			text = tok.String()
		}
		if line := file.Line(pos); line == last {
			lines[len(lines)-1] += " " + text
		} else {
			lines, last = append(lines, text), line
		}
	}
}

// common returns the length of the longest common subsequence.
func common(a, b []string) int {
	row := make([]int, len(b)+1)
	for _, x := range a {
		diagonal := 0
		for j, y := range b {
			above := row[j+1]
			if x == y {
				row[j+1] = diagonal + 1
			} else {
				row[j+1] = max(above, row[j])
			}
			diagonal = above
		}
	}
	return row[len(b)]
}
