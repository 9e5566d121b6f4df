// Package password makes the password of the role for replication follow the cluster secret.
//
// The primary alters the role, and the WAL takes that to the replicas. A server can still have a revoked password,
// because its replay is late or its data was restored. It then refuses the role over TCP. No failover depends on any of
// this, because the relay needs no password.
package password

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/internal/findings/codes"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/postgres/internal/conf"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/session"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// lookEvery is the time between two looks at a role whose password was right. A restored dump can change it.
	lookEvery = 3 * pace.PollSlow
	// warnAfter leaves the primary time to alter the role, and a replica to replay that.
	warnAfter = pace.MemoryShort

	// noWait keeps a lock on pg_authid from holding up the node's other queries.
	noWait  = "SET LOCAL lock_timeout = 50; "
	askRole = noWait + "SELECT oid, rolpassword FROM pg_authid WHERE rolname = '" + process.ReplicationRole + "'"
	// alterRole waits for no quorum. If a failover loses the change, the next primary repeats it.
	alterRole = noWait + "SET LOCAL synchronous_commit = local; SET LOCAL log_min_error_statement = panic; ALTER ROLE " +
		process.ReplicationRole + " PASSWORD '%s'"
	// endSessions spares a stream for which its node vouches, unless a second session claims its name. A replica whose
	// replay is late could not open another stream, and commits may need it.
	endSessions = `SELECT client_addr, CASE WHEN application_name = ANY ('{%s}') AND namesakes = 1 THEN false
			ELSE pg_terminate_backend(pid) END
		FROM (SELECT *, count(*) OVER (PARTITION BY application_name) AS namesakes FROM pg_stat_get_activity(NULL)
			WHERE usesysid = %d AND client_addr IS NOT NULL) a WHERE %s`
)

// Keeper keeps the role, its sessions and the node's password file to the accepted passwords.
type Keeper struct {
	Role          *role.State
	Server        *process.Server
	Access        *conf.Access
	Apply         role.Bell // has the server's files written
	Quick, Chores *session.Session
	Accepted      func() []protocol.Secret // the one in use first
	Seated        func() []string          // the direct streams of nodes that have an accepted secret

	// Renewed is when the password for new streams last changed.
	Renewed role.Shared[time.Time]

	trouble role.Shared[trouble]

	// Owned by Tend:
	history  history
	accepted []protocol.Secret   // at the last look
	server   *process.Postmaster // likewise
	stored   string              // the role's verifier; "": it has none, so no password opens it
	oid      int                 // of the role
	inUse    protocol.Secret
}

// trouble is a lockout.
type trouble struct {
	since   time.Time // zero: there is none, or the server has not answered
	refusal error     // of a primary's attempt to alter the role
}

// Begin must precede the start of the server. Until that answers, the role is taken to have the password in the node's
// file, unless the data is restored or was locked before.
func (k *Keeper) Begin(restored bool) {
	accepted := k.Accepted()
	saved, _ := process.Password(k.Server.Home) // an unreadable one is unknown
	if restored || k.Access.LockedOut() {
		saved = protocol.Secret{}
	}
	k.inUse = accepted[0]
	k.history.note(saved, time.Time{}, time.Time{})
	k.Access.Lockout.Store(!among(accepted, saved))
}

// Tend looks at the role if that is due, and acts on the result.
func (k *Keeper) Tend(ctx context.Context) {
	accepted := k.Accepted()
	if len(accepted) == 0 {
		return
	}
	if !accepted[0].Equal(k.inUse) {
		k.inUse = accepted[0]
		k.Apply.Ring() // the server's certificate changes with the secret too
	}
	p := k.Server.Current()
	if p == k.server && slices.EqualFunc(accepted, k.accepted, protocol.Secret.Equal) &&
		k.history.current().Equal(k.inUse) && time.Since(k.history.asked) < lookEvery {
		return
	}
	var refusal error
	answers := k.look(ctx, p, accepted)
	if now := k.Role.Look(); answers && now.Primacy != nil && now.Phase == role.Serving && k.stored != "" &&
		!k.history.current().Equal(k.inUse) {
		refusal = k.alter(ctx)
		answers = k.look(ctx, p, accepted)
	}
	k.lockOut(accepted, answers, refusal)
	if p.Ready() {
		k.endSessions(ctx, accepted)
	}
	if answers {
		k.save(accepted)
	}
}

// look finds out which password the role has, and reports whether the server has answered.
func (k *Keeper) look(ctx context.Context, p *process.Postmaster, accepted []protocol.Secret) bool {
	if !p.Ready() {
		return false
	}
	asked := time.Now()
	rows, err := k.Chores.Query(ctx, pace.PatienceShort, askRole)
	if err != nil {
		return false
	}
	stored, password := "", k.history.current()
	if len(rows) > 0 {
		k.oid, stored = process.Number(rows[0][0]), rows[0][1]
	}
	if stored == "" { // an operator has removed it, so no session begins with a revoked one
		password = k.inUse
	} else if stored != k.stored || !slices.EqualFunc(accepted, k.accepted, protocol.Secret.Equal) {
		password = identify(stored, accepted)
	}
	k.server, k.stored, k.accepted = p, stored, accepted
	k.history.note(password, asked, time.Now())
	return true
}

// alter gives the role the password of the secret in use.
func (k *Keeper) alter(ctx context.Context) error {
	stored, err := newVerifier(k.inUse)
	if err == nil {
		_, err = k.Chores.Query(ctx, pace.PatienceShort, fmt.Sprintf(alterRole, stored))
	}
	if err == nil {
		k.Server.Log.Info("gave the role the password of the secret in use", "role", process.ReplicationRole)
	}
	return err
}

// lockOut refuses the role over TCP while its password is not accepted. That needs no answer from the server.
func (k *Keeper) lockOut(accepted []protocol.Secret, answers bool, refusal error) {
	revoked := !among(accepted, k.history.current())
	if k.Access.Lockout.Swap(revoked) != revoked {
		k.Apply.Ring()
	}
	k.trouble.Update(func(t *trouble) {
		if t.refusal = refusal; !revoked {
			t.since = time.Time{}
		} else if t.since.IsZero() && answers {
			t.since = time.Now()
		}
	})
}

// endSessions ends the sessions that may have logged in with a revoked password.
func (k *Keeper) endSessions(ctx context.Context, accepted []protocol.Secret) {
	var spans []string
	for _, p := range k.history.revoked(accepted) {
		spans = append(spans, "backend_start BETWEEN "+timestamp(p.from, "-infinity")+" AND "+timestamp(p.to, "infinity"))
	}
	if len(spans) == 0 || k.oid == 0 {
		return
	}
	rows, err := k.Quick.Query(ctx, pace.PatienceBrief,
		fmt.Sprintf(endSessions, strings.Join(k.Seated(), ","), k.oid, strings.Join(spans, " OR ")))
	for _, row := range rows {
		if row[1] == "t" {
			k.Server.Log.Info("ending a session with a former password", "role", process.ReplicationRole, "client", row[0])
		}
	}
	if err == nil && len(rows) == 0 {
		k.history.forget(accepted, time.Now())
	}
}

// timestamp returns a time as an SQL literal. The server has the clock of this machine.
func timestamp(t time.Time, ifZero string) string {
	if t.IsZero() {
		return "'" + ifZero + "'"
	}
	return t.UTC().Format("'2006-01-02 15:04:05.000000+00'")
}

// save writes the password for new direct streams. That is the role's, because the primary may use another of the
// accepted secrets than this node.
func (k *Keeper) save(accepted []protocol.Secret) {
	password := k.history.current()
	if !among(accepted, password) {
		if !k.Access.LockedOut() { // until the rules are written, only the file tells Begin of the lockout
			return
		}
		password = k.inUse
	}
	if saved, err := process.Password(k.Server.Home); err == nil && saved.Equal(password) {
		return
	}
	if err := process.SavePassword(k.Server.Home, password); err != nil {
		k.Server.Log.Warn("cannot write the password for direct streams", "error", err)
		return
	}
	k.Renewed.Set(time.Now())
}

// Warnings reports a lockout that lasts. On a delayed replica, it is meant to.
func (k *Keeper) Warnings(delayed bool) codes.List {
	const text = "the role " + process.ReplicationRole + " does not have the password of the cluster secret, so this " +
		"server refuses it over TCP"
	switch t := k.trouble.Look(); {
	case t.since.IsZero() || time.Since(t.since) < warnAfter:
	case t.refusal != nil:
		return codes.Of(codes.PostgresPasswordOutdated, text+": ALTER ROLE fails: "+t.refusal.Error())
	case !delayed:
		return codes.Of(codes.PostgresPasswordOutdated, text+": upgrade the primary's node, or wait for the replay")
	}
	return nil
}
