package install

import (
	"os"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/backrest"
	"github.com/aiondb/aiondb-ha/internal/settings"
)

func TestAdoptedAionDBGetsNoNewPassword(t *testing.T) {
	for _, adopt := range []string{"", "/backup/monday"} {
		m, out := newMachine(t), new(strings.Builder)
		text, err := m.planAionDB(Invitation{AionDB: newAionDB(Founding{Source: Source{Adopt: adopt}})})
		must(t, err)
		must(t, m.create(aiondbFile, text))
		m.Out = out
		m.welcome(api.NodeInfo{}, settings.Settings{Engine: settings.EngineAionDB})
		if isNew := adopt == ""; strings.Contains(string(text), "BOOTSTRAP") != isNew ||
			strings.Contains(out.String(), aiondbFile) != isNew {
			t.Errorf("adopting %q:\n%s%s", adopt, text, out)
		}
	}
}

func TestSecondRestoreKeepsTheFirst(t *testing.T) {
	m := newMachine(t)
	staged := m.DataDir + "/postgres/aiondb-ha.staged"
	must(t, os.MkdirAll(staged, 0o700))
	must(t, os.WriteFile(staged+"/PG_VERSION", []byte("15\n"), 0o600))
	must(t, (&intake{machine: m, From: "the first"}).save())
	second := intake{machine: m, From: "the second", source: Source{Restore: backrest.Options{}}}
	wantError(t, second.bring(t.Context(), values{"engine": "postgres", "node-id": "1",
		"cluster-nodes": "127.0.0.1:7600", "data-dir": m.DataDir}), "has a database from the first")
}

func TestRestoreNotesTablespacesElsewhere(t *testing.T) {
	m := newMachine(t)
	links := m.DataDir + "/restored/data/pg_tblspc/"
	must(t, os.MkdirAll(links, 0o700))
	must(t, os.Symlink(m.DataDir+"/restored/tablespaces/old", links+"1"))
	must(t, os.Symlink("/srv/newer", links+"2"))
	_, err := (&intake{machine: m, Reached: "the end"}).restore(t.Context(), "")
	if got := m.readIntake().Links; len(got) != 1 || got[0] != "/srv/newer" {
		t.Errorf("the service may write to %q: %v", got, err)
	}
}
