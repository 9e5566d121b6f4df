package postgres

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
)

// CheckStart is a dry run of Open and of the creation of the database, on this machine and as this user. It calls
// report for each fault, with the name of the field of Config that causes it. The field is "" for a doubt: a fault
// that may end before the start, or a check that could not be made.
//
// The server may run, and Dir need not exist. CheckStart opens no port, and writes only to a temporary directory.
func CheckStart(ctx context.Context, cfg Config, report func(field string, err error)) {
	fault := func(field string, err error) bool {
		if err != nil {
			report(field, err)
		}
		return err != nil
	}
	_, err := files.FindAccount(cfg.User, DefaultUser)
	noUser := fault("User", err)
	s, err := newServer(cfg)
	if s == nil { // with a server, the error is that of the user
		fault("Bin", fmt.Errorf("%w: name the directory with PostgreSQL's programs", err))
	}
	if s == nil || noUser {
		return
	}
	fault("Dir", s.account.CheckParents(firstMissing(cfg.Dir)))
	if cfg.Guard != "" && cfg.LeaseFile != "" {
		fault("LeaseFile", s.account.CheckParents(firstMissing(cfg.LeaseFile)))
	}
	if _, err := s.programs.Run(ctx, "initdb", "--version"); err != nil {
		fault("Bin", fmt.Errorf("user %s cannot run the programs in %s: %w: allow it, or name other programs",
			s.account.Name, s.cfg.Bin, err))
		return
	}
	var from origin
	switch {
	case s.hasData():
		if err := s.checkVersion(s.path(dataDir)); !errors.Is(err, os.ErrPermission) { // the data of another user
			fault("Bin", err)
		}
	case files.Exists(s.path(hadDataFile)) || files.Exists(s.path(exchangeFile)) || s.load(originFile, &from) != nil ||
		from.Discarded: // the node neither adopts nor creates a database
	case cfg.Adopt != "":
		fault(s.tryAdoption(ctx, from.From))
	case len(cfg.InitOptions) > 0:
		fault(s.tryInitOptions(ctx))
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
func (s *server) tryAdoption(ctx context.Context, begun string) (field string, err error) {
	if err := s.checkVersion(s.cfg.Adopt); errors.Is(err, os.ErrNotExist) {
		return "Adopt", fmt.Errorf("%s has no database: name the directory with the file PG_VERSION", s.cfg.Adopt)
	} else if err != nil {
		return "Adopt", fmt.Errorf("%s: %w", s.cfg.Adopt, err)
	}
	a, err := s.checkAdoption(ctx, begun)
	if err == nil {
		return "", nil
	}
	// The operator may still shut the server down, or start the node as the owner of the data.
	if a.config != "" && !files.Exists(filepath.Join(a.from, process.PIDFile)) {
		field = "Adopt"
	}
	return field, fmt.Errorf("%s cannot be adopted now: %w", s.cfg.Adopt, err)
}

// tryInitOptions creates a database in a temporary directory, because only initdb knows its options and locales.
// It returns why that failed, and the field for CheckStart.
func (s *server) tryInitOptions(ctx context.Context) (field string, err error) {
	options := strings.Join(s.cfg.InitOptions, " ")
	untried := func(err error) (string, error) {
		return "", fmt.Errorf("cannot try the options %s of initdb: %w: set TMPDIR to a directory in which user %s "+
			"can create a database", options, err, s.account.Name)
	}
	temp, err := os.MkdirTemp("", "aiondb-ha-check-")
	if err != nil {
		return untried(err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(temp)) }()
	if err := s.account.Own(temp); err != nil {
		return untried(err)
	}
	refusal := s.initdb(ctx, filepath.Join(temp, dataDir))
	if refusal == nil {
		return "", nil
	}
	// The options are the cause only if initdb works without them.
	s.cfg.InitOptions = nil
	if err := s.initdb(ctx, filepath.Join(temp, dataDir)); err != nil {
		return untried(err)
	}
	reason := refusal.Error()
	if _, cause, found := strings.Cut(reason, "initdb: error: "); found { // without its report of progress
		reason = cause
	}
	return "InitOptions", fmt.Errorf("%s/initdb cannot create a database with %s: %s: correct the options, or "+
		"install the locale that they name", s.cfg.Bin, options, reason)
}
