package main

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/jsonlstore"
)

const serviceUID, serviceGID = 4711, 4712

// ownerBench is a directory of root, with app, a directory of a service, and a log in that.
type ownerBench struct {
	*logDir
	top, app string
}

// newOwnerBench makes top a directory that the service can reach, or one behind a directory that only root may enter.
func newOwnerBench(t *testing.T, reachable bool) ownerBench {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	d := newLogDir(t)
	top := t.TempDir()
	b := ownerBench{d, top, filepath.Join(top, "app")}
	log := filepath.Join(b.app, "node-1")
	must(t, errors.Join(os.Chmod(top, 0o755), os.Mkdir(b.app, 0o700), os.Rename(d.path, log)))
	must(t, os.Chmod(filepath.Dir(top), map[bool]fs.FileMode{true: 0o755, false: 0o700}[reachable]))
	d.path = log
	b.each(b.app, func(path string, _ owner) { must(t, os.Chown(path, serviceUID, serviceGID)) })
	return b
}

func (b ownerBench) each(dir string, visit func(string, owner)) {
	must(b.t, filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		if err == nil {
			visit(path, ownerIn(info, path))
		}
		return err
	}))
}

// expect runs a command, in which APP and TOP stand for the directories.
func (b ownerBench) expect(code int, says, command string) {
	b.t.Helper()
	args := strings.Fields(strings.NewReplacer("APP", b.app, "TOP", b.top).Replace(command))
	if got, out, errs := b.run("", args...); got != code || !strings.Contains(out+errs, says) {
		b.t.Errorf("%s: exit %d, want %d and %q: %s%s", command, got, code, says, out, errs)
	}
}

func (b ownerBench) expectServiceOwns(dir string) {
	b.t.Helper()
	b.each(dir, func(path string, o owner) {
		if o.uid != serviceUID || o.gid != serviceGID {
			b.t.Errorf("%s belongs to %d:%d", path, o.uid, o.gid)
		}
	})
}

func (b ownerBench) damage() {
	b.change(jsonlstore.LogFile, func(text []byte) []byte {
		return bytes.Replace(text, []byte(`"index":3`), []byte(`"index":x`), 1)
	})
	b.change(jsonlstore.StateFile, func([]byte) []byte { return []byte("{") })
}

func TestRootKeepsTheOwner(t *testing.T) {
	for _, reachable := range []bool{true, false} {
		b := newOwnerBench(t, reachable)
		for _, command := range []string{
			"log migrate --from jsonl:DIR --to boltdb:APP/raft.db",
			"log migrate --from boltdb:APP/raft.db --to wal:APP/wal",
			"log migrate --from wal:APP/wal --to jsonl:APP/new/raft",
			"log backup DIR APP/backup",
			"token -o APP/secret", "cert ca APP/a/pki", "cert node 1 APP/a/pki", "cert node 1 APP/a/pki --replace",
		} {
			b.expect(0, "", command)
		}
		b.expect(1, "belongs to the user 4711", "release TOP --to APP/plain")
		b.damage()
		b.expect(0, "repaired", "log repair --yes --reset-state DIR")
		b.expectServiceOwns(b.app)

		must(t, os.WriteFile(filepath.Join(b.top, "after"), nil, 0o600)) // root has its rights back
		b.expect(0, "", "token -o TOP/secret")
		if o := ownerOf(filepath.Join(b.top, "after"), filepath.Join(b.top, "secret")); o.uid != 0 {
			t.Errorf("%s belongs to %s", o.of, o)
		}
	}
}

func TestSnapshotKeepsTheOwner(t *testing.T) {
	b := newOwnerBench(t, true)
	c := &cli{t, startNode(t, t.TempDir()).ready()}
	replaced, link := filepath.Join(b.top, "replaced"), filepath.Join(b.app, "link")
	must(t, errors.Join(os.WriteFile(replaced, nil, 0o600), os.Chown(replaced, serviceUID, serviceGID)))
	for _, path := range []string{filepath.Join(b.app, "backup"), replaced} {
		c.expect("", 0, "index", "snapshot", "save", path)
		b.expectServiceOwns(path)
	}
	must(t, errors.Join(os.Chown(replaced, 0, 0), os.Symlink(replaced, link), os.Lchown(link, serviceUID, serviceGID)))
	c.expect("", 1, "does not own", "snapshot", "save", link)
}

func TestMigrationBetweenOwners(t *testing.T) {
	b := newOwnerBench(t, true)
	prepared := filepath.Join(b.top, "prepared")
	must(t, errors.Join(os.Mkdir(prepared, 0o700), os.Chown(prepared, serviceUID, serviceGID)))
	b.expect(0, "", "log migrate --from jsonl:DIR --to jsonl:TOP/beside/raft")
	b.expectServiceOwns(filepath.Join(b.top, "beside"))

	b.expect(0, "", "log migrate --from jsonl:"+newLogDir(t).path+" --to jsonl:TOP/backup") // only root can read it
	b.expect(0, "", "log migrate --from jsonl:TOP/backup --to jsonl:TOP/prepared")
	b.expect(0, "", "log migrate --from jsonl:TOP/backup --to jsonl:APP/restored")
	b.expectServiceOwns(prepared)
	b.expectServiceOwns(b.app)
}

// A volume with a group of the service belongs to root, and only the files belong to the service.
func TestRepairOnAVolumeOfRoot(t *testing.T) {
	b := newOwnerBench(t, true)
	b.damage()
	must(t, errors.Join(os.Chown(b.path, 0, serviceGID), os.Chmod(b.path, 0o770)))
	b.expect(0, "repaired", "log repair --yes --reset-state DIR")
	must(t, os.Chown(b.path, serviceUID, serviceGID))
	b.expectServiceOwns(b.path)
}

// Programs call Repair without the command around it.
func TestRepairKeepsOwnerAndGroupAccess(t *testing.T) {
	b := newOwnerBench(t, true)
	b.damage()
	b.each(b.path, func(path string, _ owner) { must(t, os.Chmod(path, 0o770)) })
	_, err := jsonlstore.Repair(b.path, jsonlstore.RepairOptions{ResetState: true}, foreignCommands)
	must(t, err)
	b.expectServiceOwns(b.path)
	if info, err := os.Stat(filepath.Join(b.path, jsonlstore.StateFile)); err != nil || info.Mode() != 0o660 {
		t.Errorf("the new state file: %v, %v", info, err)
	}
}

func TestRootFollowsNoLinkOfAUser(t *testing.T) {
	b := newOwnerBench(t, true)
	private := newLogDir(t).path
	link := func(name, target string) {
		path := filepath.Join(b.app, name)
		must(t, errors.Join(os.RemoveAll(path), os.Symlink(target, path), os.Lchown(path, serviceUID, serviceGID)))
	}
	link("own", "node-1")
	b.expect(0, "", "log migrate --from jsonl:APP/own --to jsonl:APP/copy")

	link("other", private)
	link("node-1/"+jsonlstore.StateFile, filepath.Join(private, jsonlstore.StateFile))
	must(t, os.Symlink("app/other", filepath.Join(b.top, "indirect")))
	for _, command := range []string{
		"log migrate --from jsonl:APP/other --to jsonl:APP/copy2", "log migrate --from jsonl:DIR --to jsonl:APP/copy2",
		"log migrate --from jsonl:APP/copy --to jsonl:APP/other/copy", "log repair --yes --reset-state DIR",
		"log backup APP/other APP/copy2",
		"token -o APP/other/secret", "token -o TOP/indirect/secret", "cert ca APP/other", "cert node 1 APP/other",
	} {
		b.expect(1, "which that user does not own", command)
	}
}

// A link that appears after the check meets the rights of its owner.
func TestRepairHasOnlyTheRightsOfTheOwner(t *testing.T) {
	b := newOwnerBench(t, true)
	private := filepath.Join(b.top, "private")
	must(t, errors.Join(os.WriteFile(private, nil, 0o600), os.Chmod(private, 0o660)))
	err := (&app{}).asOwnerOfLog(b.path, func() error {
		_, err := os.ReadFile(private)
		return err
	})
	if !errors.Is(err, fs.ErrPermission) || !strings.Contains(err.Error(), "the user 4711") {
		t.Errorf("reading a file of root: %v", err)
	}
}

func TestBackupInADirectoryOfRootKeepsTheOwner(t *testing.T) {
	b := newOwnerBench(t, true)
	b.expect(0, "", "log backup DIR TOP/backups/raft")
	b.expectServiceOwns(filepath.Join(b.top, "backups"))
}

func TestCopyOnAVolumeOfAnotherUserKeepsTheOwner(t *testing.T) {
	b := newOwnerBench(t, true)
	b.expect(0, "", "log migrate --from jsonl:DIR --to boltdb:APP/raft.db")
	for _, dir := range []string{b.app, b.path} {
		must(t, errors.Join(os.Chown(dir, serviceUID+5, serviceGID), os.Chmod(dir, 0o770|fs.ModeSetgid)))
	}
	b.expect(0, "", "log migrate --from boltdb:APP/raft.db --to jsonl:APP/raft")
	b.expect(0, "", "log backup DIR APP/backup")
	b.expectServiceOwns(filepath.Join(b.app, "raft"))
	b.expectServiceOwns(filepath.Join(b.app, "backup"))
}
