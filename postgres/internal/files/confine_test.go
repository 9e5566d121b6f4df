package files

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

// Each link is what the account could put there between two steps of root.
func TestRootGivesNothingAwayThroughALink(t *testing.T) {
	top, err := os.MkdirTemp("", "") // the path of a socket is short
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(top) })
	at := func(name string) string { return filepath.Join(top, name) }
	a := Account{Name: "pg", UID: 4711, GID: 4711, Other: true}
	if os.Geteuid() != 0 {
		t.Skip("only root can give files to another user")
	}
	if err := errors.Join(a.MakeDir(at("home")), a.MakeDir(at("disk")), os.Mkdir(at("etc"), 0o755),
		os.WriteFile(at("etc/secret"), []byte("secret"), 0o644), os.Mkdir(at("etc/sub"), 0o755),
		os.Symlink(at("etc"), at("home/dir")), os.Symlink("../etc", at("home/relative")),
		os.Symlink(at("etc/secret"), at("home/file")), os.Link(at("etc/secret"), at("home/hard")),
		os.Symlink("home/dir", at("operators")), os.Symlink(at("disk"), at("home/wal"))); err != nil {
		t.Fatal(err)
	}
	listen := func(path string) error {
		l, err := a.Listen(path)
		if err == nil {
			err = l.Close()
		}
		return err
	}
	write := func(path string) error { return a.WriteFile(path, nil) }
	unsynced := func(path string) error { return a.WriteUnsynced(path, nil) }
	for _, dir := range []string{"home/dir", "home/relative", "operators"} {
		for i, err := range []error{a.Own(at(dir)), a.MakeDir(at(dir)), a.KeepPrivate(at(dir)), a.Own(at(dir + "/secret")),
			a.MakeDir(at(dir + "/sub")), a.MakeDir(at(dir + "/new")), write(at(dir + "/secret")),
			unsynced(at(dir + "/secret")), listen(at(dir + "/secret")), a.Own(at("home/file")), unsynced(at("home/file"))} {
			if err == nil {
				t.Errorf("step %d has followed %s", i, dir)
			}
		}
	}

	// An operator's links, and those to other directories of the account, work.
	if err := errors.Join(unsynced(at("home/hard")), a.MakeDir(at("home/wal")), a.MakeDir(at("home/wal/sub")),
		write(at("home/wal/sub/file")), listen(at("home/wal/s")), os.Mkdir(at("mount"), 0o755),
		os.Symlink(at("mount"), at("linked")), a.MakeDir(at("linked")), os.Mkdir(at("home/node"), 0o755),
		a.MakeDir(at("home/node/postgres"))); err != nil {
		t.Error(err)
	}
	for name, given := range map[string]bool{"etc": false, "etc/secret": false, "etc/sub": false, "home/node": false,
		"home/hard": true, "disk/sub": true, "disk/sub/file": true, "mount": true, "home/node/postgres": true} {
		if info, err := os.Stat(at(name)); err != nil || a.owns(info) != given {
			t.Errorf("%s should be the account's: %t; %v", name, given, err)
		}
	}
	if text, _ := os.ReadFile(at("etc/secret")); string(text) != "secret" || Exists(at("etc/new")) {
		t.Errorf("the files of root have changed: %q", text)
	}
}
