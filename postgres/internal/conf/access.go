package conf

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
)

const (
	// AccessRules lets the node in. The first rule of pg_hba.conf that matches counts.
	AccessRules = "# aiondb-ha needs the next two rules, and puts them back if it is refused.\n" +
		"local  postgres     " + process.AdminRole + "            peer map=aiondb_ha\n" +
		"local  replication  " + process.AdminRole + "," + process.ReplicationRole + "  peer map=aiondb_ha\n"
	// lockoutRule keeps the role for replication from logging in over TCP. The relay does not need that.
	lockoutRule = "host all,replication " + process.ReplicationRole + " all reject"
	// IsLockout is the condition for that rule in pg_hba_file_rules.
	IsLockout = "(database, user_name, auth_method) IS NOT DISTINCT FROM ('{all,replication}'::text[], '{" +
		process.ReplicationRole + "}'::text[], 'reject')"
	lockoutLine = lockoutRule + "  # aiondb-ha: while the role has the password of a former secret"
)

// Access keeps the server open to its node and to the other nodes. It is safe for concurrent use.
type Access struct {
	Server  *process.Server
	Trusted bool // the nodes authenticate each other
	// Certificate returns the one that the server should have now. It may be nil.
	Certificate func() *tls.Certificate
	// Lockout says that the role for replication may have a revoked password. The next write of the files obeys it.
	Lockout atomic.Bool

	editing  sync.Mutex // held while a configuration file is edited
	repaired role.Shared[time.Time]
}

// Edit changes a configuration file in the data directory, and reports whether it differs now. A
// link stays a link. Its target must belong to the server's user, because this process may be root.
func (a *Access) Edit(name string, edit func(string) string) (changed bool, err error) {
	a.editing.Lock()
	defer a.editing.Unlock()
	path, owner := a.Server.DataPath(name), a.Server.Account()
	if target, err := filepath.EvalSymlinks(path); err == nil && files.IsLink(path) {
		if has, err := files.OwnerOf(target); err != nil || has.UID != owner.UID {
			return false, fmt.Errorf("%s leads to a file that does not belong to user %s", path, owner.Name)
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
	return true, owner.WriteFile(path, []byte(edited))
}

// LockedOut reports whether RulesFile has the rule of a Lockout.
func (a *Access) LockedOut() bool {
	text, _ := os.ReadFile(a.Server.DataPath(RulesFile)) // there may be no data yet
	return strings.Contains(string(text), lockoutLine)
}

// withLockout returns the text of RulesFile with the rule of a Lockout first, or without it.
func (a *Access) withLockout(text string) string {
	text = strings.NewReplacer(lockoutLine+"\n", "", lockoutLine+"\r\n", "").Replace(text)
	if a.Lockout.Load() {
		return lockoutLine + "\n" + text
	}
	return text
}

// mapUser adds the user of this process to pg_ident.conf, which may come from another machine.
func (a *Access) mapUser() (changed bool, err error) {
	owner := a.Server.Account()
	self := owner.Name
	if owner.Other {
		self = "root"
	}
	lines := fmt.Sprintf("aiondb_ha  %[1]q  %[2]s\naiondb_ha  %[1]q  %[3]s\naiondb_ha  %[4]q  %[2]s\n", self,
		process.AdminRole, process.ReplicationRole, owner.Name)
	return a.Edit("pg_ident.conf", func(text string) string {
		if strings.Contains("\n"+text, "\n"+lines) {
			return text
		}
		return text + "\n" + lines
	})
}

// Refused restores the node's access if err says that it has none. Without access, no replica could
// connect after the next failover.
func (a *Access) Refused(err error) {
	if !pgwire.Unauthorized(err) || time.Since(a.repaired.Look()) < pace.PollSlow { // each repair is a reload
		return
	}
	if a.repaired.Set(time.Now()); !a.Server.HasData() { // any file would keep a copy out of that directory
		return
	}
	mapped, mapErr := a.mapUser()
	allowed, ruleErr := a.Edit("pg_hba.conf", func(text string) string {
		return AccessRules + strings.ReplaceAll(text, AccessRules, "")
	})
	if failed := errors.Join(mapErr, ruleErr); failed != nil {
		a.Server.Log.Warn("PostgreSQL refuses its node, which cannot add its rules to pg_hba.conf", "error", failed)
	}
	if mapped || allowed {
		a.Server.Log.Warn("PostgreSQL has refused its node: put the node's rules first in pg_hba.conf", "refusal", err)
		a.Server.Signal(syscall.SIGHUP)
	}
}

// Login starts a session, and returns what the server has said so far. A node that the listener has
// authenticated enters by the Unix socket, so that it depends on no password and no rule for TCP.
func (a *Access) Login(ctx context.Context, hello pgwire.Startup) (net.Conn, []byte, error) {
	if a.Trusted {
		// The superuser needs no grants, and has reserved connections.
		ways := []pgwire.Startup{hello.With("user", process.AdminRole).With(a.Server.Programs().SessionSettings()...)}
		if stream.Replicates(hello) {
			hello = hello.With(a.Server.Programs().NoTimeouts()...)
			ways = []pgwire.Startup{hello, hello.With("user", process.AdminRole)}
		}
		var refusal error
		for _, way := range ways {
			conn, err := a.Server.Dial(ctx)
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
		if !stream.Replicates(hello) && hello.Get("database") != "postgres" { // the other node asks whether that one opens
			return nil, nil, refusal
		}
		a.Refused(refusal)
	}
	host := a.Server.Host
	if ip := net.ParseIP(host); host == "" || ip != nil && ip.IsUnspecified() {
		host = "localhost"
	}
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", net.JoinHostPort(host, strconv.Itoa(a.Server.Port)))
	if err == nil {
		_, _ = conn.Write(hello.Bytes()) // after an error, the copy ends at once
	}
	return conn, nil, err
}

// HostRules is pg_hba.conf of a new database. pg_ident.conf has the map.
const HostRules = `# TYPE  DATABASE     USER       ADDRESS  METHOD
local   all          all                 peer map=aiondb_ha
local   replication  all                 peer map=aiondb_ha
host    replication  ` + process.ReplicationRole + `  all      scram-sha-256
host    all          all        all      scram-sha-256
`

// Identities is pg_ident.conf of a new database. Every user may connect as the role of the
// same name, and two of them as the superuser.
func Identities(home *process.Home) string {
	return fmt.Sprintf(`# MAPNAME  SYSTEM-USERNAME  PG-USERNAME
aiondb_ha  /^(.*)$  \1
aiondb_ha  root  %s
aiondb_ha  %q  %s
`, process.AdminRole, home.Account().Name, process.AdminRole)
}
