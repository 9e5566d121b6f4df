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
	}
	if err := os.Remove(server); err != nil || BinOf(home.Dir, "/pg/15") != "/pg/15" {
		t.Errorf("the node uses programs that are gone: %v", err)
	}
}
