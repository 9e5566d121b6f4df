package data

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
)

// A crash after any action of the change to a new version leaves no start with the wrong programs, and the next start
// completes the change.
//
//test:long
func TestSuccessionSurvivesCrashes(t *testing.T) {
	const segment = "000000010000000000000001"
	for crash, more := 0, true; more; crash++ {
		top := t.TempDir()
		home := &process.Home{Dir: top + "/home", Bin: "/old"}
		home.Installed.Store(&process.Programs{Major: 15})
		st := &Store{Server: &process.Server{Home: home}}
		for name, text := range map[string]string{"home/data/PG_VERSION": "15", "home/data/global/pg_control": "old",
			"home/data/postgresql.conf": "own", "home/data/log/1": "logged", "wal/" + segment: "old",
			"home/data/conf.d/staff": "own", "home/data/pg_log/1": "own", "home/data.next/conf.d/removed.conf": "copy",
			"space/PG_15_1/1": "old", "space/PG_18_2/1": "new", "home/data.next/PG_VERSION": "18",
			"home/data.next/pg_wal/" + segment: "new", "home/manifest": "list", "home/marker": "", "home/" + LedFile: "{}"} {
			path := filepath.Join(top, name)
			if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
				t.Fatal(err)
			}
		}
		err := errors.Join(os.Symlink(top+"/wal", home.DataPath(WalLink)), os.Mkdir(home.DataPath("pg_tblspc"), 0o700),
			os.Symlink(top+"/space", home.DataPath("pg_tblspc/7")))
		e, failure := succession(home, Succession{Bin: "/new", Former: "former", Keep: "manifest", Clean: "marker"})
		err = errors.Join(err, failure, home.Save(ExchangeFile, e))
		actions := st.actions(e)
		for _, action := range actions[:crash] {
			err = errors.Join(err, action())
		}
		if version, _ := os.ReadFile(home.DataPath("PG_VERSION")); len(version) > 0 &&
			(string(version) == "18") != files.Exists(home.Path(process.UpgradedFile)) {
			t.Errorf("after %d actions, the data has version %s, and the programs do not", crash, version)
		}
		if more = crash < len(actions); more {
			e = exchange{}
			err = errors.Join(err, home.Load(ExchangeFile, &e))
			for _, action := range st.actions(e) {
				err = errors.Join(err, action())
			}
		}
		home.Installed.Store(&process.Programs{Major: 18})
		if err := errors.Join(err, LeavePlaces(home, "former")); err != nil {
			t.Fatalf("after %d actions: %v", crash, err)
		}
		for name, want := range map[string]string{"home/data/PG_VERSION": "18", "home/data/postgresql.conf": "own",
			"home/data/log/1": "logged", "home/data/pg_wal/" + segment: "new", "wal/" + segment: "new",
			"home/former/global/pg_control.old": "old", "home/former/manifest": "list", "space/PG_18_2/1": "new",
			"home/data/conf.d/staff": "own", "home/data/pg_log/1": "own", "home/data/conf.d/removed.conf": "",
			"home/former/postgresql.conf":   "",
			"home/former/global/pg_control": "", "space/PG_15_1/1": "", "home/" + LedFile: ""} {
			if got, _ := os.ReadFile(filepath.Join(top, name)); string(got) != want {
				t.Errorf("after %d actions, %s has %q, want %q", crash, name, got, want)
			}
		}
		if SharesPlaces(home) || files.Exists(home.Path("marker")) {
			t.Errorf("after %d actions, something is left", crash)
		}
	}
}

// The same belongings go through a rewind and a new copy.
func TestFurnishBringsWhatTheConfigurationNames(t *testing.T) {
	home := &process.Home{Dir: t.TempDir()}
	home.Installed.Store(&process.Programs{Major: 17})
	own := map[string]string{"postgresql.conf": "include_dir 'conf.d'\nssl_crl_dir = 'crl'", "crl/0123abcd.r0": "list",
		"v2/a.conf": "include_dir '../empty/inner'", "pg_hba.conf": "include_dir rules", "lists/more": "@staff",
		"rules/a.conf": "host all @../lists/staff all md5", "lists/staff": "@more"}
	err := errors.Join(os.MkdirAll(home.DataPath("empty/inner"), 0o700), os.Mkdir(home.Path(NextDir), 0o700),
		os.WriteFile(home.DataPath("PG_VERSION"), nil, 0o600), os.Symlink("v2", home.DataPath("conf.d")),
		os.Symlink("loop.conf", home.DataPath("loop.conf")))
	for name, text := range own {
		path := home.DataPath(name)
		err = errors.Join(err, os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600))
	}
	if err := errors.Join(err, Furnish(home)); err != nil {
		t.Fatal(err)
	}
	own["conf.d/a.conf"], own["empty/inner"] = own["v2/a.conf"], ""
	for name, want := range own {
		if got, err := os.ReadFile(home.Path(NextDir + "/" + name)); string(got) != want || errors.Is(err, os.ErrNotExist) {
			t.Errorf("%s has %q, want %q: %v", name, got, want, err)
		}
	}
}
