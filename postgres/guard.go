package postgres

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/aiondb/aiondb-ha/postgres/internal/process"
)

// guardName is the beginning of the name of the module in the directory guard. The version of
// PostgreSQL for which it was built follows.
const guardName = "aiondb_guard-"

// FindGuard returns the path of the module aiondb_guard for the server in the directory bin, or
// "" if it is not installed. A module for another minor version is not suitable.
func FindGuard(bin string) (string, error) {
	if err := checkBin(bin); err != nil {
		return "", fmt.Errorf("%w: %w", ErrNotInstalled, err)
	}
	major, minor, err := process.Version(bin)
	if err != nil {
		return "", err
	}
	name := fmt.Sprintf("%s%d.so", guardName, major*10000+minor)
	for _, dir := range []string{"../lib", "../lib/postgresql"} { // depends on the packager
		path := filepath.Join(bin, dir, name)
		if _, err := os.Stat(path); err == nil {
			return path, nil
		}
	}
	return "", nil
}

// guardParameters returns the settings that load the guard, if there is one. Modules that the
// operator has configured stay.
func (s *server) guardParameters(others string) []parameter {
	if s.cfg.Guard == "" {
		return nil
	}
	modules := strings.TrimSuffix(s.cfg.Guard, ".so")
	if others != "" {
		modules = others + "," + modules
	}
	return []parameter{{"shared_preload_libraries", modules}, {"aiondb_guard.lease_file", s.cfg.LeaseFile},
		{"aiondb_guard.unconfirmed_file", s.path(unconfirmedFile)}}
}

// Describe returns the version of the server, and whether it has the guard.
func (db *DB) Describe() string {
	version := fmt.Sprintf("PostgreSQL %d.%d", db.server.programs.Major, db.server.programs.Minor)
	if db.server.cfg.Guard == "" {
		return version + " without aiondb_guard"
	}
	return version + " with aiondb_guard"
}
