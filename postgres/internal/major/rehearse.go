package major

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan/upgrade"
	"github.com/aiondb/aiondb-ha/postgres/internal/conf"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/session"
)

// rehearse returns why the upgrade would fail on this machine. On the source it also restores the schema, returns
// what the operator will have to do afterwards, and leaves an empty database for convert.
func (u *Upgrader) rehearse(ctx context.Context, o upgrade.Order) (r upgrade.Result, _ error) {
	home := u.Server.Home
	switch held, now := u.Store.Look(), home.Programs(); {
	case now.Major >= o.Version:
		return r, fmt.Errorf("it runs PostgreSQL %d: name a later version", now.Major)
	case len(o.Nodes) > 1 && !u.Peers.Trusted:
		return r, errors.New("an upgrade needs nodes that authenticate each other")
	case held.System != o.Old || held.Rejoin != nil || !u.Server.Ready():
		return r, errors.New("its server does not run with the cluster's data: see `aiondb-ha status`")
	}
	b, err := u.prepareBench(ctx, o)
	if err != nil {
		return r, err
	}
	if err := b.tryStart(ctx); err != nil {
		return r, err
	} else if err := b.tryBackrest(ctx); err != nil {
		return r, err
	}
	old, next, err := b.controls(ctx)
	if err != nil {
		return r, err
	}
	r.Format = formatOf(old, next)
	if r.Notes, r.LostSlots, err = foreseeSlots(home, o.Source == home.Node); err != nil {
		return r, err
	}
	// If the node's server is down at this moment, pg_upgrade must not start one on its data.
	if err := b.pgUpgrade(ctx, u.Server.Port, []string{"max_connections", "0"}, "--check", "--retain"); err != nil {
		if b.superuser != process.AdminRole && strings.Contains(err.Error(), "FATAL") { // the node has no rule for it
			err = fmt.Errorf("%w. It must log in at the node's private socket as %q, who has created the database: "+
				"`aiondb-ha postgres set pg_hba.0-upgrade='local all ROLE trust'` allows that", err, b.superuser)
		}
		return r, err
	}
	if o.Source != home.Node {
		return r, clearData(home)
	}
	found := map[string][]string{"unicode": b.affectedByUnicode()}
	if err := b.serve(ctx, func() error { return u.restoreSchema(ctx, b, found) }); err != nil {
		return r, err
	}
	r.Notes = append(notesFor(b, u.Server.Port, found), r.Notes...)
	if err := u.Archive.Try(ctx); err != nil { // clients need not wait for its backlog, nor for its failure
		return r, err
	}
	if o.OnlyRehearse {
		return r, nil
	}
	u.Role.Update(func(cur *role.Standing) { cur.Upgrading = true })
	return r, b.create(ctx)
}

// affectedByUnicode returns the relations of which the checks of pg_upgrade have only warned, and keeps that report.
func (b *bench) affectedByUnicode() (names []string) {
	reports, _ := fs.Glob(os.DirFS(b.dir), outputDir+"/*/unicode_dependent_rels.txt") // the pattern is valid
	for _, report := range reports {
		text, _ := b.in.Account.ReadFile(filepath.Join(b.dir, report))
		var database string
		for line := range strings.Lines(string(text)) {
			if name, is := strings.CutPrefix(line, "In database: "); is {
				database = strings.TrimSpace(name)
			} else if _, name, is := strings.Cut(line, ") "); is { // after its OID
				names = append(names, fmt.Sprintf("%q in %q", strings.TrimSpace(name), database))
			}
		}
		_ = os.Rename(filepath.Join(b.dir, outputDir), b.home.Path(logDir)) // the note still has the first names
	}
	return names
}

// prepareBench removes what an earlier attempt has left, and makes an empty database of the new version.
func (u *Upgrader) prepareBench(ctx context.Context, o upgrade.Order) (*bench, error) {
	home, owner := u.Server.Home, u.Server.Account()
	if err := errors.Join(u.undo(), os.RemoveAll(home.Path(logDir))); err != nil {
		return nil, err
	}
	if _, err := planStaging(home, o.Version); err != nil {
		return nil, err
	}
	const bootstrapSuperuser = "SELECT rolname FROM pg_authid WHERE oid = 10"
	rows, err := u.Chores.Query(ctx, session.Forever, bootstrapSuperuser)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(owner.MakeDir(home.Path(workDir)), home.Save(superuserFile, rows[0][0]),
		owner.WriteUnsynced(home.Path(rulesFile), []byte("local all all trust\n"))); err != nil {
		return nil, err
	}
	b, err := newBench(home, o)
	if err != nil {
		return nil, err
	}
	return b, b.create(ctx)
}

// tryStart returns why the node could not start the new version, with its guard, settings and rules.
func (b *bench) tryStart(ctx context.Context) error {
	// A Home whose data is the new one finds and tries the guard as the node will.
	next := &process.Home{Dir: b.home.Path(workDir), Bin: b.in.Bin, User: b.home.User, Guard: b.home.Guard,
		Log: b.home.Log}
	if _, err := next.Inspect(); err != nil {
		return err
	} else if err := os.Symlink(b.dir, next.Data()); err != nil {
		return err
	}
	if guard, err := next.InstalledGuard(); err != nil {
		return err
	} else if guard != "" && guard == b.home.Guard {
		return fmt.Errorf("the guard %s serves one version: name it %s%d.so, and install that of version %d beside it",
			guard, process.GuardName, b.home.Programs().Major, b.in.Major)
	}
	return b.tryDirectory(ctx)
}

// tryDirectory tries what the data directory will be after the exchange: all entries of the operator as they are now,
// with the new pg_control.
func (b *bench) tryDirectory(ctx context.Context) error {
	if err := checkExchange(b.home); err != nil {
		return err
	}
	const libraries = "session_preload_libraries" // a trial loads only those among its values
	values := conf.Read(b.home.Data())
	if text, _ := conf.ReadSettings(b.home.Data(), func(string) {}); conf.Setting(text, libraries) != "" {
		values[libraries] = conf.Setting(text, libraries)
	}
	trial := conf.Trial{Programs: b.in, Data: b.home.Data(), Control: b.dir, Dir: b.home.Path(workDir + "-trial")}
	if err := trial.Run(ctx, values); err != nil {
		return fmt.Errorf("version %d would not start with the configuration in %s. %w", b.in.Major, b.home.Data(), err)
	}
	return nil
}

// restoreSchema does to the private server what pg_upgrade will do, with the schema of the node's running one. The
// checks of pg_upgrade pass for some schemas that cannot be restored. It adds names for the notes to found.
func (u *Upgrader) restoreSchema(ctx context.Context, b *bench, found map[string][]string) error {
	began, dump := time.Now(), b.home.Path(workDir+"/schema")
	live := func(database string) string {
		return session.Conninfo("host", u.Server.Dir, "port", strconv.Itoa(u.Server.Port), "user", b.superuser,
			"dbname", database)
	}
	private := func(database string) string {
		return session.Conninfo("host", b.sockets(), "port", strconv.Itoa(newPort), "user", b.superuser, "dbname", database)
	}
	options := []string{"--binary-upgrade", "--quote-all-identifiers", "--no-sync", "--no-tablespaces", "-f", dump,
		"--lock-wait-timeout=" + strconv.FormatInt(pace.PatienceLong.Milliseconds(), 10)}
	if err := b.run(ctx, "pg_dumpall", append(options, "--globals-only", "-d", live("postgres"))...); err != nil {
		return err
	}
	if err := b.run(ctx, "psql", "-Xq", "-v", "ON_ERROR_STOP=1", "-f", dump, "-d", private("template1")); err != nil {
		return err
	}
	databases, err := u.ask(ctx, "SELECT datname FROM pg_database WHERE datallowconn ORDER BY oid")
	if err != nil {
		return err
	}
	for _, name := range slices.Concat(databases...) {
		restore := []string{"--create", "--exit-on-error", "--no-tablespaces", "-d", private("template1")}
		switch name { // initdb has made these two
		case "template1":
			restore = append(restore, "--clean", "-d", private("postgres"))
		case "postgres":
			restore = append(restore, "--clean")
		}
		err := b.run(ctx, "pg_dump", append(options, "--schema-only", "--format=custom", "-d", live(name))...)
		if err == nil {
			err = b.run(ctx, "pg_restore", append(restore, dump)...)
		}
		var rows [][]string
		if err == nil {
			rows, err = b.query(ctx, name, askDatabase)
		}
		if err != nil {
			return fmt.Errorf("the schema of the database %q cannot be restored: %w. Install the latest minor release of "+
				"version %d, because an old one can reject a newer server's schema. If the error remains, change the object",
				name, err, b.in.Major)
		}
		for _, row := range rows {
			found[row[0]] = append(found[row[0]], fmt.Sprintf("%q in %q", row[1], name))
		}
	}
	u.Server.Log.Info("rehearsed the restore of the schema", "took", time.Since(began))
	rows, err := u.ask(ctx, askServer)
	for _, row := range rows {
		found[row[0]] = append(found[row[0]], row[1])
	}
	return errors.Join(err, files.Remove(dump))
}

// ask runs a query on the node's server, without a conversion of names.
func (u *Upgrader) ask(ctx context.Context, sql string) ([][]string, error) {
	conn, err := u.Chores.Connect(ctx, "client_encoding", "SQL_ASCII")
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	return conn.Query(ctx, sql)
}

// The queries for notes. Each row has a subject and a name.
const (
	askDatabase = `SELECT 'extension', name FROM pg_available_extensions WHERE installed_version <> default_version;
	SELECT 'unlogged', oid::regclass FROM pg_class WHERE relpersistence = 'u' AND relkind = 'r';
	SELECT DISTINCT 'search', indexrelid::regclass FROM pg_index JOIN pg_opclass c ON c.oid = ANY (indclass), pg_database
		WHERE datname = current_database() AND datlocprovider <> 'c'
		AND (opcname LIKE '%trgm%' OR opcintype = 'tsvector'::regtype);
	SELECT 'subscription', subname FROM pg_subscription JOIN pg_database d ON d.oid = subdbid
		WHERE datname = current_database()`
	askServer = `SELECT 'archive', '' WHERE current_setting('archive_mode') <> 'off'`
)

// maxNamed bounds the names in a note.
const maxNamed = 10

// notesFor returns what an operator has to do after an upgrade. found has names by their subject.
func notesFor(b *bench, port int, found map[string][]string) []string {
	from, analyze, search := b.home.Programs().Major, "--analyze-in-stages", ""
	if b.in.Major >= 18 { // it keeps most of them
		analyze += " --missing-stats-only"
	}
	if from < 18 && b.in.Major >= 18 {
		search = "text search and pg_trgm now follow the locale provider of the database, so these indexes can miss " +
			"rows with letters beyond ASCII: %s. Run REINDEX for all indexes of those kinds"
	}
	all := []string{fmt.Sprintf("statistics are missing, so queries may be slow: on the primary, as the user %s, run "+
		"%s -h %s -p %d -U %s --all %s", b.in.Account.Name, files.ShellWord(b.in.Bin+"/vacuumdb"),
		files.ShellWord(b.home.Dir), port, process.AdminRole, analyze)}
	subscription := "these subscriptions are disabled, and have lost their tables and positions: %s. Create them again"
	if from >= carriesSlots {
		subscription = ""
	}
	for _, note := range [][2]string{
		{"extension", "these extensions have newer versions: %s. Run ALTER EXTENSION with UPDATE for each"},
		{"search", search},
		{"unicode", "the new version of Unicode can change the case and class of letters in the expressions of these " +
			"relations: %s. Rebuild the indexes and views, and check the constraints and partitions. " +
			strings.ReplaceAll(b.home.Path(logDir), "%", "%%") + " has the list"},
		{"archive", "no older backup can replay the new WAL%s: take a base backup. If the archive accepts only one " +
			"database, tell it first, as with `pgbackrest stanza-upgrade`"},
		{"subscription", subscription},
		{"unlogged", "these unlogged tables are empty, as after every change of the primary: %s"},
	} {
		names := found[note[0]]
		if len(names) > maxNamed {
			names = append(names[:maxNamed:maxNamed], fmt.Sprintf("and %d more", len(names)-maxNamed))
		}
		if len(names) > 0 && note[1] != "" {
			all = append(all, fmt.Sprintf(note[1], strings.Join(names, ", ")))
		}
	}
	return all
}
