package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/aiondb/aiondb-ha/postgres/internal/conf"
	"github.com/aiondb/aiondb-ha/postgres/internal/data"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// CheckStart is a dry run of Open and of the creation of the database, on this machine and as this user. It calls
// report for each fault, with the name of the field of Config that causes it. The field is "" for a doubt: a fault
// that may end before the start, or a check that could not be made.
//
// The server may run, and Dir need not exist. CheckStart opens no port, and writes only to a temporary directory.
func CheckStart(ctx context.Context, cfg Config, report func(field string, err error)) {
	fault := func(field string, err error) {
		if err != nil {
			report(field, err)
		}
	}
	_, err := files.FindAccount(cfg.User, DefaultUser)
	fault("User", err)
	s, err := newHome(cfg)
	if errors.Is(err, ErrNotInstalled) {
		fault("Bin", fmt.Errorf("%w: name the directory with PostgreSQL's programs", err))
	}
	if err != nil {
		return
	}
	fault("Dir", s.Account().CheckParents(firstMissing(cfg.Dir)))
	if cfg.Guard != "" && cfg.LeaseFile != "" {
		fault("LeaseFile", s.Account().CheckParents(firstMissing(cfg.LeaseFile)))
	}
	if _, err := s.Programs().Run(ctx, "initdb", "--version"); err != nil {
		fault("Bin", fmt.Errorf("user %s cannot run the programs in %s: %w: allow it, or name other programs",
			s.Account().Name, s.Bin, err))
		return
	}
	if _, port, err := splitAddr(cfg.Addr); err == nil {
		if rival := conf.DebianRival("/", port, s.Data()); rival != "" {
			report("", errors.New(rival))
		}
	}
	if cfg.lacksGuard() {
		fault("", process.GuardError(s.Programs(), ""))
	}
	var from data.Origin
	switch {
	case s.HasData():
		if err := s.CheckVersion(s.Data()); !errors.Is(err, os.ErrPermission) { // the data of another user
			fault("Bin", err)
		}
	case files.Exists(s.Path(data.HadDataFile)) || files.Exists(s.Path(data.ExchangeFile)) ||
		s.Load(data.OriginFile, &from) != nil || from.Discarded: // the node neither adopts nor creates a database
	case cfg.Adopt != "":
		fault(tryAdoption(ctx, s, cfg.Adopt, from.From))
	case len(cfg.InitOptions) > 0:
		fault(tryInitOptions(ctx, s, cfg.InitOptions))
	}
}

// firstMissing returns the first directory on the way to path that does not exist, or path itself.
func firstMissing(path string) string {
	for parent := filepath.Dir(path); parent != path && !files.Exists(parent); parent = filepath.Dir(path) {
		path = parent
	}
	return path
}

// tryAdoption returns why the adoption would be refused, and the field for CheckStart.
func tryAdoption(ctx context.Context, home *process.Home, dir, begun string) (field string, err error) {
	if err := home.CheckVersion(dir); errors.Is(err, os.ErrNotExist) {
		return "Adopt", fmt.Errorf("%s has no database: name the directory with the file PG_VERSION", dir)
	} else if err != nil {
		return "Adopt", fmt.Errorf("%s: %w", dir, err)
	}
	a, err := data.CheckAdoption(ctx, home, dir, begun)
	if err == nil {
		return "", nil
	}
	// The operator may still shut the server down, or start the node as the owner of the data.
	if a.Config != "" && !files.Exists(filepath.Join(a.From, process.PIDFile)) {
		field = "Adopt"
	}
	return field, fmt.Errorf("%s cannot be adopted now: %w", dir, err)
}

// tryInitOptions creates a database in a temporary directory, because only initdb knows its options and locales.
// It returns why that failed, and the field for CheckStart.
func tryInitOptions(ctx context.Context, home *process.Home, given []string) (field string, err error) {
	options := strings.Join(given, " ")
	untried := func(err error) (string, error) {
		return "", fmt.Errorf("cannot try the options %s of initdb: %w: set TMPDIR to a directory in which user %s "+
			"can create a database", options, err, home.Account().Name)
	}
	temp, err := os.MkdirTemp("", "aiondb-ha-check-")
	if err != nil {
		return untried(err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(temp)) }()
	if err := home.Account().Own(temp); err != nil {
		return untried(err)
	}
	refusal := data.Initdb(ctx, home, filepath.Join(temp, process.DataDir), given)
	if refusal == nil {
		return "", nil
	}
	if process.OutOfSpace(refusal.Error()) {
		return untried(refusal)
	}
	// The options are the cause only if initdb works without them.
	if err := data.Initdb(ctx, home, filepath.Join(temp, process.DataDir), nil); err != nil {
		return untried(err)
	}
	reason := refusal.Error()
	if _, cause, found := strings.Cut(reason, "initdb: error: "); found { // without its report of progress
		reason = cause
	}
	return "InitOptions", fmt.Errorf("%s/initdb cannot create a database with %s: %s: correct the options, or "+
		"install the locale that they name", home.Bin, options, reason)
}

// CheckAdoption is a dry run of the adoption of cfg.Adopt. It returns what would change or be lost, one
// sentence each, and the reason for a refusal. The server may still run. It uses only the fields Dir, Bin,
// User and Adopt, and leaves the data as it is.
func CheckAdoption(ctx context.Context, cfg Config) (changes []string, refusal error) {
	cfg.User = cmp.Or(cfg.User, ownerName(cfg.Adopt))
	s, err := newHome(cfg)
	if err != nil {
		return nil, err
	}
	if s.HasData() || files.Exists(s.Path(data.HadDataFile)) {
		return nil, fmt.Errorf("the node in %s has had data, so it adopts nothing: choose a new data directory", cfg.Dir)
	}
	a, err := data.CheckAdoption(ctx, s, cfg.Adopt, "")
	if a.Config == "" {
		return nil, err
	}
	changes = []string{
		fmt.Sprintf("%s moves to %s", a.From, s.Data()),
		fmt.Sprintf("%s and the files that it names are copied there, with rules for the node in pg_hba.conf", a.Config),
		"the node overrides addresses, synchronous_standby_names, restore_command and recovery targets",
	}
	if !a.Replica {
		changes = append(changes, "the role "+process.ReplicationRole+" is created; the superuser "+AdminRole+" must exist")
	}
	return append(changes, a.Losses()...), err
}

// End returns where the WAL of a server ends that does not run, also after a crash. dir is its
// Config.Dir. If there is no database, the error wraps fs.ErrNotExist.
func End(_ context.Context, dir string) (protocol.Position, error) {
	data := filepath.Join(dir, process.DataDir)
	if _, err := os.Stat(filepath.Join(data, "PG_VERSION")); err != nil {
		return protocol.Position{}, err
	}
	end, err := wal.NewTracker(data).End()
	if err != nil {
		return protocol.Position{}, errors.New("the database is damaged: " + err.Error()) // but it exists
	}
	return end.Position, nil
}

// LogicalSlots returns the names of the logical slots whose consumers a recovery from this node would stop, as far as
// its files tell. dir is its Config.Dir.
func LogicalSlots(dir string) []string { return data.LogicalSlots(&process.Home{Dir: dir}) }
