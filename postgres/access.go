package postgres

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pgwire"
)

const (
	// accessRules lets the node in. The first rule of pg_hba.conf that matches counts.
	accessRules = "# aiondb-ha needs the next two rules, and puts them back if it is refused.\n" +
		"local  postgres     " + AdminRole + "            peer map=aiondb_ha\n" +
		"local  replication  " + AdminRole + "," + replicationRole + "  peer map=aiondb_ha\n"

	// repairEvery is the least time between two reloads for accessRules.
	repairEvery = time.Second
)

// editFile changes a configuration file in the data directory, and reports whether it differs now. A
// link stays a link. Its target must belong to the server's user, because this process may be root.
func (s *server) editFile(name string, edit func(string) string) (changed bool, err error) {
	path := s.dataPath(name)
	if target, err := filepath.EvalSymlinks(path); err == nil && isLink(path) {
		if owner, err := ownerOf(target); err != nil || owner.uid != s.account.uid {
			return false, fmt.Errorf("%s leads to a file that does not belong to user %s", path, s.account.name)
		}
		path = target
	}
	text, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return false, err
	}
	edited := edit(string(text))
	if edited == string(text) {
		return false, nil
	}
	return true, s.account.writeFile(path, []byte(edited))
}

func isLink(path string) bool {
	_, err := os.Readlink(path)
	return err == nil
}

// mapUser adds the user of this process to pg_ident.conf, which may come from another machine.
func (s *server) mapUser() (changed bool, err error) {
	self := s.account.name
	if s.account.other {
		self = "root"
	}
	lines := fmt.Sprintf("aiondb_ha  %[1]q  %[2]s\naiondb_ha  %[1]q  %[3]s\naiondb_ha  %[4]q  %[2]s\n", self, AdminRole,
		replicationRole, s.account.name)
	return s.editFile("pg_ident.conf", func(text string) string {
		if strings.Contains("\n"+text, "\n"+lines) {
			return text
		}
		return text + "\n" + lines
	})
}

// refused restores the node's access if err says that it has none. Without access, no replica could
// connect after the next failover.
func (s *server) refused(err error) {
	if !pgwire.Unauthorized(err) {
		return
	}
	s.access.Lock()
	defer s.access.Unlock()
	if time.Since(s.repaired) < repairEvery {
		return
	}
	s.repaired = time.Now()
	mapped, mapErr := s.mapUser()
	allowed, ruleErr := s.editFile("pg_hba.conf", func(text string) string {
		return accessRules + strings.ReplaceAll(text, accessRules, "")
	})
	if failed := errors.Join(mapErr, ruleErr); failed != nil {
		s.cfg.Logger.Warn("PostgreSQL refuses its node, which cannot add its rules to pg_hba.conf", "error", failed)
	}
	if mapped || allowed {
		s.cfg.Logger.Warn("PostgreSQL has refused its node: put the node's rules first in pg_hba.conf", "refusal", err)
		s.signal(syscall.SIGHUP)
	}
}
