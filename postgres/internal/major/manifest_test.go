package major

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/postgres/internal/data"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func put(t testing.TB, path, text string) {
	t.Helper()
	must(t, errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)))
}

// oldHome returns a Home of version 15 with a tablespace. Each file has the name of its owner.
func oldHome(t testing.TB, owner string, names ...string) *process.Home {
	top := t.TempDir()
	home := &process.Home{Dir: filepath.Join(top, "home")}
	home.Installed.Store(&process.Programs{Major: 15})
	must(t, errors.Join(os.MkdirAll(home.DataPath("pg_tblspc"), 0o700), os.Mkdir(home.Path(workDir), 0o700),
		os.Mkdir(top+"/space", 0o700), os.Symlink(top+"/space", home.DataPath("pg_tblspc/7"))))
	for _, name := range names {
		put(t, home.DataPath(name), owner)
	}
	return home
}

// listing returns the contents of the files below a directory, also behind links.
func listing(t testing.TB, dir string) map[string]string {
	all := map[string]string{}
	must(t, fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type() == fs.ModeSymlink {
			for inner, text := range listing(t, filepath.Join(dir, name)) {
				all[name+"/"+inner] = text
			}
		} else if err == nil && !entry.IsDir() {
			text, err := os.ReadFile(filepath.Join(dir, name))
			all[name] = string(text)
			return err
		}
		return err
	}))
	return all
}

var tables = []string{"base/5/100", "base/5/100.1", "base/5/100_vm", "base/5/200", "pg_tblspc/7/PG_15_1/5/400"}

// converted returns the manifest of a source on which the test has done what pg_upgrade does.
func converted(t testing.TB) []byte {
	onlySource := []string{"base/5/100_fsm", "base/5/300"}
	source := oldHome(t, "source", append(onlySource, tables...)...)
	stopped, err := stampFiles(source)
	must(t, err)
	must(t, os.Chtimes(source.DataPath("base/5/200"), time.Time{}, time.Now().Add(time.Hour))) // a server has written
	next := source.Path(data.NextDir)
	for _, name := range []string{"PG_VERSION", "base/5/1259", "base/5/300_init", "base/5/pg_internal.init",
		"postgresql.conf", "server.key", "pg_replslot/consumer/state", "postmaster.opts", "pg_tblspc/.keep"} {
		put(t, filepath.Join(next, name), "new")
	}
	must(t, errors.Join(os.Remove(next+"/pg_tblspc/.keep"),
		os.Symlink(tablespaces(source)["pg_tblspc/7"], next+"/pg_tblspc/7")))
	for _, name := range append(onlySource, tables...) {
		to := filepath.Join(next, strings.Replace(name, "PG_15_1", "PG_18_2", 1))
		must(t, errors.Join(os.MkdirAll(filepath.Dir(to), 0o700), os.Link(source.DataPath(name), to)))
	}
	must(t, writeManifest(source, 18, "42", stopped, testPage))
	manifest, err := os.ReadFile(source.Path(manifestFile("42")))
	must(t, err)
	return manifest
}

func TestReplicaLinksItsOwnTables(t *testing.T) {
	replica := oldHome(t, "replica", tables...)
	before := listing(t, replica.Data())
	_, err := beginStaging(replica, 18)
	must(t, errors.Join(err, applyManifest(replica, 18, bytes.NewReader(converted(t)))))
	want := map[string]string{"PG_VERSION": "new", "base/5/1259": "new", "base/5/300_init": "new",
		"base/5/100": "replica", "base/5/100.1": "replica", "base/5/100_vm": "replica", "base/5/200": "source",
		"pg_tblspc/7/PG_18_2/5/400": "replica", "pg_tblspc/7/PG_15_1/5/400": "replica"}
	if got := listing(t, replica.Path(data.NextDir)); !maps.Equal(got, want) {
		t.Errorf("the new data has %v, want %v", got, want)
	}
	old, _ := os.Stat(replica.DataPath("base/5/100"))
	if linked, _ := os.Stat(replica.Path(data.NextDir + "/base/5/100")); !os.SameFile(old, linked) {
		t.Error("a table was copied")
	}
	if must(t, clearAll(replica)); !maps.Equal(listing(t, replica.Data()), before) {
		t.Errorf("after going back, the old data has %v, want %v", listing(t, replica.Data()), before)
	}
}

func TestManifestMustFit(t *testing.T) {
	manifest := converted(t)
	if err := applyManifest(oldHome(t, "replica", tables[1:]...), 18, bytes.NewReader(manifest)); !errors.Is(err,
		fs.ErrNotExist) {
		t.Errorf("a replica that lacks a table gets %v", err)
	}
	manifest[len(manifest)-6]++ // in the checksum
	if err := applyManifest(oldHome(t, "replica", tables...), 18, bytes.NewReader(manifest)); err == nil {
		t.Error("a damaged manifest is applied")
	}
}

// The directory of another database in a tablespace is neither used nor removed.
func TestStagingLeavesOtherData(t *testing.T) {
	home := oldHome(t, "another", "pg_tblspc/7/PG_18_2/5/400")
	if _, err := beginStaging(home, 18); err == nil || !strings.Contains(err.Error(), "in the way") {
		t.Errorf("the staging begins with %v", err)
	}
	if must(t, clearAll(home)); len(listing(t, home.Data())) != 1 {
		t.Error("the other database was removed")
	}
}

// No entry of a manifest changes the old data, or anything but the new.
func FuzzManifest(f *testing.F) {
	for _, name := range []string{"base", "../data/PG_VERSION", "postgresql.conf", "pg_tblspc/7", "pg_tblspc/8/PG_18_2",
		"pg_tblspc/7/PG_15_1/x", "pg_tblspc/7/PG_18_2", "/global"} {
		for _, kind := range []byte{tar.TypeReg, tar.TypeDir, tar.TypeLink, tar.TypeSymlink, tar.TypeFifo} {
			f.Add(name, "../password", kind)
		}
	}
	f.Add("PG_VERSION", "base/5/100", byte(tar.TypeLink))
	f.Fuzz(func(t *testing.T, name, target string, kind byte) {
		var manifest bytes.Buffer
		packed := gzip.NewWriter(&manifest)
		archive := tar.NewWriter(packed)
		for _, entry := range []tar.Header{{Name: "pg_tblspc", Typeflag: tar.TypeDir},
			{Name: name, Linkname: target, Typeflag: kind}, {Name: name, Typeflag: tar.TypeReg}} {
			if archive.WriteHeader(&entry) != nil {
				return
			}
		}
		must(t, errors.Join(archive.Close(), packed.Close()))
		home := oldHome(t, "replica", tables...)
		put(t, home.Path(process.PassFile), "secret")
		before := listing(t, filepath.Dir(home.Dir))
		_, err := beginStaging(home, 18)
		must(t, err)
		_ = applyManifest(home, 18, &manifest)
		for name, text := range listing(t, home.Path(data.NextDir)) {
			if text == "secret" || name == "postgresql.conf" {
				t.Errorf("the new data has %s with %q", name, text)
			}
		}
		if must(t, clearAll(home)); !maps.Equal(listing(t, filepath.Dir(home.Dir)), before) {
			t.Errorf("the machine has %v, want %v", listing(t, filepath.Dir(home.Dir)), before)
		}
	})
}

func TestErrorsQuoteNoStatement(t *testing.T) {
	b := &bench{home: oldHome(t, "")}
	b.dir = b.home.Path(data.NextDir)
	const said = "pg_restore: error: could not execute query: ERROR:  no such column\nCommand was: PASSWORD 'secret'\n"
	put(t, b.dir+"/"+outputDir+"/1/log/pg_upgrade_dump_5.log", said)
	put(t, b.dir+"/"+outputDir+"/1/loadable_libraries.txt", "could not load postgis")
	text := b.failure("pg_upgrade", errors.New("exit status 1"), []byte("Checking users      ok\nfatal\n")).Error()
	for part, want := range map[string]bool{"no such column": true, "postgis": true, "secret": false, "users": false} {
		if strings.Contains(text, part) != want {
			t.Errorf("%q has %q: want %v", text, part, want)
		}
	}
	if text := b.failure("psql", errors.New("exit status 1"), []byte(said)).Error(); strings.Contains(text, "secret") {
		t.Errorf("the error is %q", text)
	}
}
