package install

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/aiondb/aiondb-ha/aiondb"
	"github.com/aiondb/aiondb-ha/internal/backrest"
	"github.com/aiondb/aiondb-ha/internal/durable"
	"github.com/aiondb/aiondb-ha/internal/settings"
	"github.com/aiondb/aiondb-ha/postgres"
)

const (
	// sourceFile has the intake of a founder, in its data directory.
	sourceFile = "source.json"
	// restoredDir is where a restore works. Its tablespaces stay there.
	restoredDir = "restored"
)

// Source is the database that a new cluster begins with. The zero value means an empty one.
type Source struct {
	Adopt string // the full path of a stopped server's data, or of a backup of AionDB

	Restore backrest.Options // of a repository
	Stanza  string
	Target  backrest.Target
}

// String describes the source without credentials. It is "" for an empty database.
func (s Source) String() string {
	if s.Restore == nil {
		return s.Adopt
	}
	return fmt.Sprintf("%s up to %s", strings.TrimSpace(s.Restore.Location()+" "+s.Stanza), s.Target)
}

// intake brings a source into the data directory of a founder, before that has settings and can start. Its exported
// fields are stored, so that a repeated command goes on, and one with another source is refused.
type intake struct {
	From    string   `json:"from"`
	Major   int      `json:"postgres_major,omitempty"`
	Links   []string `json:"links,omitempty"`   // the places of tablespaces and WAL outside of the data
	Reached string   `json:"reached,omitempty"` // by a restore that has ended

	machine *Machine
	source  Source
	tool    backrest.Tool
	plan    backrest.Plan
}

// readIntake returns the zero value if the data directory has none.
func (m *Machine) readIntake() (in intake) {
	_ = durable.ReadJSON(filepath.Join(m.DataDir, sourceFile), &in) // then the directory counts as another's
	return in
}

// resumes reports whether all in the data directory comes from an intake, and no node has run on it.
func (m *Machine) resumes(source Source) bool {
	return source.String() != "" && m.readIntake().From != "" && !exists(filepath.Join(m.DataDir, "ha"))
}

// placeBeside moves the data directory of the service to the mount of a server that it adopts.
func (m *Machine) placeBeside(data string) {
	beside, here := filepath.Join(filepath.Dir(data), serviceUser), m.DataDir
	if !exists(here) {
		here = filepath.Dir(here)
	}
	// A rename compares the mounts before it looks for the file.
	if m.Service != nil && errors.Is(syscall.Rename(beside+".absent", filepath.Join(here, ".absent")), syscall.EXDEV) {
		m.DataDir = beside
	}
}

// inspect finds out which programs a source needs. It writes nothing.
func (m *Machine) inspect(ctx context.Context, engine settings.Engine, source Source) (_ *intake, err error) {
	in := m.readIntake()
	if in.From != source.String() {
		in = intake{From: source.String()}
	}
	in.machine, in.source = m, source
	switch {
	case in.From == "" || engine != settings.EnginePostgres || in.Reached != "":
	case source.Restore != nil:
		in.tool = backrest.Tool{Options: source.Restore, Stanza: source.Stanza, Say: m.say}
		var s settings.Settings
		s.Node.DataDir = m.DataDir
		if in.tool.User, err = m.serverUser(s); err != nil {
			return nil, err
		}
		addGroupOf(in.tool.User, source.Restore.Dir()) // the user may have had another ID on the lost machines
		in.plan, err = in.tool.Plan(ctx, source.Target)
		in.Major = in.plan.Major
	case in.Major == 0 || exists(source.Adopt):
		err = in.inspectServer()
	}
	return &in, err
}

func (in *intake) inspectServer() error {
	data := in.source.Adopt
	version, err := versionIn(data)
	if err != nil {
		return fmt.Errorf("--adopt: %w: name the data directory of the server, such as /var/lib/postgresql/15/main", err)
	}
	in.Major, _ = strconv.Atoi(version) // the adoption compares it with the programs
	return in.noteLinks(data)
}

// noteLinks finds the places outside of a server's data where the service must be able to write.
func (in *intake) noteLinks(data string) (err error) {
	links, _ := fs.Glob(os.DirFS(data), "pg_tblspc/*") // the pattern is valid
	in.Links, err = nil, in.machine.checkVisible(in.machine.DataDir)
	for _, link := range append(links, "pg_wal") {
		if target, _ := os.Readlink(filepath.Join(data, link)); target != "" {
			in.Links, err = append(in.Links, target), errors.Join(err, in.machine.checkVisible(target))
		}
	}
	return err
}

func (in *intake) save() error {
	text, _ := json.Marshal(in) // these types cannot fail
	return place(filepath.Join(in.machine.DataDir, sourceFile), text, 0o600, in.machine.serviceOwner(), os.Rename)
}

// bring puts the data where the node with some settings will adopt it.
func (in *intake) bring(ctx context.Context, v values) error {
	m := in.machine
	s, err := v.load(anySecret)
	if err != nil || in.From == "" && m.DryRun {
		return err
	} else if in.From == "" { // a refused source may have left the file
		return os.RemoveAll(filepath.Join(m.DataDir, sourceFile))
	} else if s.Node.Witness {
		return errors.New("a witness has no data: run this command on another machine of the list")
	} else if err := in.checkRestorable(serverOf(s).Dir); err != nil {
		return err
	} else if m.DryRun {
		return in.preview(ctx, s)
	} else if err := m.makeDataDir(); err != nil {
		return err
	}
	lock, err := os.Open(m.DataDir)
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		return fmt.Errorf("another set-up works in %s: %w: wait for it", m.DataDir, err)
	} else if err := in.save(); err != nil {
		return err
	}
	if s.Engine == settings.EngineAionDB {
		m.say("Copying %s, which stays as it is. Its roles keep their passwords.", in.From)
		return aiondb.StageAdoption(ctx, in.From, m.DataDir)
	}
	data := in.source.Adopt
	if in.source.Restore != nil {
		if data, err = in.restore(ctx, s.PGBin); err != nil {
			return err
		}
	}
	// The archive of the source may be that of a cluster that still runs.
	detach := data == filepath.Join(m.DataDir, restoredDir, "data") || // also if --adopt accepts a refused restore
		strings.Contains(postgres.StoredSettings(data)["archive_command"], "--stanza="+stanzaPrefix)
	changes, err := postgres.StageAdoption(ctx,
		postgres.Config{Dir: serverOf(s).Dir, Bin: s.PGBin, User: m.serverName(s), Adopt: data}, detach)
	if err != nil {
		return fmt.Errorf("%s cannot be adopted now: %w", data, err)
	}
	m.say("The data is now in %s.", serverOf(s).Dir)
	for _, change := range changes {
		m.say("- %s", change)
	}
	if detach {
		m.say("The new cluster has no archive and no backups until `%s`.", m.setupCommand("backup", "NEW-REPOSITORY"))
	}
	if m.Service == nil || len(in.Links) == 0 && m.DataDir == dataDir {
		return nil
	}
	return m.dropIn(nodeUnit, "data", "[Service]\n"+writable(m.DataDir)+writable(in.Links...))
}

// checkRestorable refuses a restore if the node's directory has got a database. The tablespaces of that one may be in
// restoredDir, where the restore would overwrite them.
func (in *intake) checkRestorable(dir string) error {
	databases, _ := fs.Glob(os.DirFS(dir), "*/PG_VERSION") // the pattern is valid
	if in.source.Restore != nil && in.Reached == "" && len(databases) > 0 {
		return fmt.Errorf("%s has a database from %s: repeat the command with that source, or move all in %s away", dir,
			in.machine.readIntake().From, in.machine.DataDir)
	}
	return nil
}

// preview is bring for a dry run.
func (in *intake) preview(ctx context.Context, s settings.Settings) (err error) {
	var changes []string
	switch {
	case s.Engine == settings.EngineAionDB:
		err = aiondb.CheckAdoption(in.From)
	case in.source.Restore == nil:
		changes, err = postgres.CheckAdoption(ctx, postgres.Config{Dir: serverOf(s).Dir, Bin: s.PGBin, Adopt: in.From})
	case in.Reached == "":
		changes = []string{"it restores " + in.plan.String()}
	}
	in.machine.say("The cluster would begin with %s.", in.From)
	for _, change := range changes {
		in.machine.say("- %s", change)
	}
	return err
}

// restore returns a data directory that is shut down at the target.
func (in *intake) restore(ctx context.Context, bin string) (_ string, err error) {
	dir, owner := filepath.Join(in.machine.DataDir, restoredDir), ownerFor(in.tool.User)
	if in.Reached == "" {
		if err := cmp.Or(os.MkdirAll(dir, 0o700), os.Lchown(dir, owner.UID, owner.GID)); err != nil {
			return "", err
		} else if in.Reached, err = in.tool.Restore(ctx, in.plan, bin, dir); err != nil {
			return "", err
		}
	}
	in.machine.say("Restored to %s.", in.Reached)
	data := filepath.Join(dir, "data")
	if exists(data) { // a tablespace that is newer than the backup has its original place
		err = in.noteLinks(data)
		in.Links = slices.DeleteFunc(in.Links, func(place string) bool { return strings.HasPrefix(place, dir+"/") })
	}
	return data, errors.Join(err, in.save())
}
