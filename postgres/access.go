package postgres

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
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
	if target, err := filepath.EvalSymlinks(path); err == nil && files.IsLink(path) {
		if owner, err := files.OwnerOf(target); err != nil || owner.UID != s.account.UID {
			return false, fmt.Errorf("%s leads to a file that does not belong to user %s", path, s.account.Name)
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
	return true, s.account.WriteFile(path, []byte(edited))
}

// mapUser adds the user of this process to pg_ident.conf, which may come from another machine.
func (s *server) mapUser() (changed bool, err error) {
	self := s.account.Name
	if s.account.Other {
		self = "root"
	}
	lines := fmt.Sprintf("aiondb_ha  %[1]q  %[2]s\naiondb_ha  %[1]q  %[3]s\naiondb_ha  %[4]q  %[2]s\n", self, AdminRole,
		replicationRole, s.account.Name)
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
		s.postmaster.Signal(syscall.SIGHUP)
	}
}

// login starts a session, and returns what the server has said so far. A node that the listener has
// authenticated enters by the Unix socket, so that it depends on no password and no rule for TCP.
func (s *server) login(ctx context.Context, hello pgwire.Startup) (net.Conn, []byte, error) {
	if err := s.restorePartialFiles(); err != nil {
		s.cfg.Logger.Warn("cannot restore a partial WAL file, so a late replica may need a new copy", "error", err)
	}
	if s.cfg.TrustListener {
		// The superuser needs no grants, and has reserved connections.
		ways := []pgwire.Startup{hello.With("user", AdminRole).With(s.sessionSettings()...)}
		if stream.Replicates(hello) {
			hello = hello.With(s.noTimeouts()...)
			ways = []pgwire.Startup{hello, hello.With("user", AdminRole)}
		}
		var refusal error
		for _, way := range ways {
			conn, err := s.dial(ctx)
			if err != nil {
				return nil, nil, err
			}
			inTime := context.AfterFunc(ctx, func() { _ = conn.Close() })
			greeting, err := pgwire.Login(conn, way)
			if inTime() && err == nil {
				return conn, greeting, nil
			}
			refusal = errors.Join(err, conn.Close())
		}
		s.refused(refusal)
	}
	host := s.host
	if ip := net.ParseIP(host); host == "" || ip != nil && ip.IsUnspecified() {
		host = "localhost"
	}
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", net.JoinHostPort(host, strconv.Itoa(s.port)))
	if err == nil {
		_, _ = conn.Write(hello.Bytes()) // after an error, the copy ends at once
	}
	return conn, nil, err
}
