package process

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/go-hclog"
)

func TestVersionIsAskedOnceForEachProgram(t *testing.T) {
	dir := t.TempDir()
	program, runs := filepath.Join(dir, "postgres"), filepath.Join(dir, "runs")
	var c versionCache
	for i, version := range []string{"15.9", "15.10"} {
		if err := os.WriteFile(program, []byte("#!/bin/sh\necho >> "+runs+"; printf "+version), 0o700); err != nil {
			t.Fatal(err)
		}
		for range 3 {
			if got, err := c.ask(program); err != nil || string(got) != version {
				t.Fatalf("got %q, want %s: %v", got, version, err)
			}
		}
		if lines, err := os.ReadFile(runs); err != nil || len(lines) != i+1 {
			t.Fatalf("%d runs, want %d: %v", len(lines), i+1, err)
		}
	}
}

// install writes programs that only answer --version.
func install(t *testing.T, version string) (bin string) {
	bin = t.TempDir()
	for _, name := range ProgramNames {
		script := "#!/bin/sh\necho '" + name + " (PostgreSQL) " + version + "'\n"
		if err := os.WriteFile(filepath.Join(bin, name), []byte(script), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	return bin
}

func TestVersions(t *testing.T) {
	for version, ok := range map[string]bool{"15.14 (Debian)": true, "18beta1": true, "14.9": false, "new": false} {
		if _, err := Find(install(t, version)); (err == nil) != ok {
			t.Errorf("version %s: %v", version, err)
		}
	}
}

func TestUserChangesUnderARunningNode(t *testing.T) {
	h := &Home{Bin: install(t, "15.1"), Log: hclog.NewNullLogger()}
	if os.Geteuid() == 0 {
		h.User = "nobody"
	} else {
		t.Log("left out: only root can act as other users")
	}
	first, err := h.Inspect()
	if err != nil {
		t.Fatal(err)
	}
	user := h.User
	h.User = "no such user"
	if in, err := h.Inspect(); err != nil || in.Account.UID != first.Account.UID {
		t.Errorf("while the lookup fails, the server would run as %+v: %v", in.Account, err)
	}
	if _, err := (&Home{Bin: h.Bin, User: h.User}).Inspect(); err == nil {
		t.Error("a node starts with a user that does not exist")
	}
	h.User = user
	first.Account.UID++
	h.Installed.Store(&first)
	if _, err := h.Inspect(); err == nil || h.Account().UID != first.Account.UID {
		t.Errorf("a user with another ID takes over the files: %v", err)
	}
}

func TestInstalledGuard(t *testing.T) {
	bin, dir := install(t, "15.2"), t.TempDir()
	module := filepath.Join(dir, GuardName+"150002.so")
	if err := os.WriteFile(module, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for configured, want := range map[string]string{
		"":                                  "",
		module:                              module,
		dir + "/" + GuardName + "150001.so": module,
		dir + "/" + GuardName + "own.so":    dir + "/" + GuardName + "own.so", // PostgreSQL fails without it
		dir + "x/" + filepath.Base(module):  "",
	} {
		got, err := (&Home{Bin: bin, Guard: configured}).InstalledGuard()
		if got != want || (err != nil) != (want == "" && configured != "") {
			t.Errorf("%q: got %q, want %q: %v", configured, got, want, err)
		}
	}
}

func TestGuardOfTheMajorVersionComesFirst(t *testing.T) {
	h := &Home{Bin: install(t, "15.2"), Guard: filepath.Join(t.TempDir(), GuardName+"150001.so")}
	for _, version := range []string{"150001", "16", "150002", "15"} {
		module := filepath.Join(filepath.Dir(h.Guard), GuardName+version+".so")
		if err := os.WriteFile(module, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := h.InstalledGuard(); (got == module) != (version == "150002" || version == "15") {
			t.Errorf("with the module for %s: got %q: %v", version, got, err)
		}
	}
}
