package process

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestUpgradeReplacesOnlyTheProgramsThatItKnew(t *testing.T) {
	home, bin := &Home{Dir: t.TempDir(), Bin: "/pg/15"}, t.TempDir()
	server := filepath.Join(bin, "postgres")
	first, err := UpgradedTo(home, "/pg/17")
	err = errors.Join(err, home.Save(UpgradedFile, first), os.WriteFile(server, nil, 0o700), os.Chmod(bin, 0o755))
	home.Bin = "/pg/17"
	second, failure := UpgradedTo(home, bin)
	if err := errors.Join(err, failure, home.Save(UpgradedFile, second)); err != nil {
		t.Fatal(err)
	}
	for named, want := range map[string]string{"": bin, "/pg/15": bin, "/pg/17": bin, "/other/18": "/other/18"} {
		if got := BinOf(home.Dir, named); got != want {
			t.Errorf("with %q in the settings, the node uses %q, want %q", named, got, want)
		}
	}
	if os.Geteuid() == 0 {
		if err := os.Chown(server, 1, 1); err != nil || BinOf(home.Dir, "") != "" {
			t.Errorf("root uses the program of another user: %v", err)
		}
		if err := errors.Join(os.Chown(server, 0, 0), os.Chmod(bin, 0o777)); err != nil || BinOf(home.Dir, "") != "" {
			t.Errorf("root uses a program that others can replace: %v", err)
		}
	} else {
		t.Log("left out: only root can give files to another user")
	}
	if err := os.Remove(server); err != nil || BinOf(home.Dir, "/pg/15") != "/pg/15" {
		t.Errorf("the node uses programs that are gone: %v", err)
	}
}

func TestProgramsOfOtherUsersAreRefused(t *testing.T) {
	open := func(path string, mode os.FileMode) error { return os.Chmod(path, mode|0o777) }
	for name, spoil := range map[string]func(top string) error{
		"nothing":            func(string) error { return nil },
		"the server":         func(top string) error { return open(top+"/real/postgres", 0) },
		"another program":    func(top string) error { return open(top+"/bin/pg_upgrade", 0) },
		"a sticky directory": func(top string) error { return open(top+"/bin", os.ModeSticky) },
		"a link on the way":  func(top string) error { return open(top+"/between", 0) },
		"the last directory": func(top string) error { return open(top+"/real", 0) },
	} {
		top := t.TempDir()
		err := errors.Join(os.Chmod(top, 0o755), os.Mkdir(top+"/bin", 0o755), os.Mkdir(top+"/between", 0o755),
			os.Mkdir(top+"/real", 0o755), os.WriteFile(top+"/real/postgres", nil, 0o700),
			os.WriteFile(top+"/bin/pg_upgrade", nil, 0o700), os.Symlink("../between/link", top+"/bin/postgres"),
			os.Symlink(top+"/real/postgres", top+"/between/link"), spoil(top))
		if err != nil {
			t.Fatal(err)
		}
		if err := CheckTrusted(top+"/bin", true); (err == nil) != (name == "nothing") {
			t.Errorf("others can change %s, and the check says: %v", name, err)
		}
	}
}
