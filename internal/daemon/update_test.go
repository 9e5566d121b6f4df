package daemon

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestUpdateWarning(t *testing.T) {
	path, built := filepath.Join(t.TempDir(), "aiondb-ha"), time.Now()
	install := func(text string, at time.Time) { // as dpkg does
		t.Helper()
		err := errors.Join(os.WriteFile(path+".new", []byte(text), 0o600), os.Chtimes(path+".new", at, at),
			os.Rename(path+".new", path))
		if err != nil {
			t.Fatal(err)
		}
	}
	install("one", built)
	program := programAt(path)
	for _, c := range []struct {
		text string
		age  time.Duration
		want string
	}{
		{"one", 0, ""},
		{"two", time.Hour, "a newer aiondb-ha is installed than the one that runs (v1)"},
		{"old", -time.Hour, "another aiondb-ha"},
		{"longer", 0, "another aiondb-ha"},
	} {
		install(c.text, built.Add(c.age))
		if got := program.updateWarning("v1"); !strings.HasPrefix(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s: got %q, want %q", c.text, got, c.want)
		}
	}
	if own := OwnProgram(); own.runs == nil || own.updateWarning("v1")+(Program{}).updateWarning("v1") != "" {
		t.Errorf("the program of this test is %+v, or an unchanged one causes a warning", own)
	}
}
