package health

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/findings/codes"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/session"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// visitEvery is the time between two visits of an idle node. Each one makes the postmaster start a process.
	visitEvery = 10 * time.Second
	// listEvery is the time between two looks for new databases.
	listEvery = checkEvery * pace.PollSlow

	// askChanges returns when the configuration was loaded, and a text that changes with each transaction.
	askChanges = "SELECT pg_conf_load_time(), pg_current_snapshot()"

	askPosition = "SELECT CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END"

	// askDatabases lists the databases to visit: name, OID, locale and kind. Those of one kind have the same locale and
	// preload the same libraries, so the oldest 16 stand for all. A visit also makes autovacuum look after a database,
	// which would be costly for thousands that nobody uses. The argument is the column with the locale for ICU.
	askDatabases = `WITH preloads AS (SELECT setdatabase, string_agg(DISTINCT s, ' ') AS lists
	FROM pg_db_role_setting, unnest(setconfig) s WHERE starts_with(s, 'session_preload_libraries=')
		OR setrole = 0 AND starts_with(s, 'local_preload_libraries=') GROUP BY 1),
kinds AS (SELECT datname, oid, datcollate, datctype, concat_ws(' ', encoding, datcollate, datctype, %s, datcollversion,
		lists, (SELECT lists FROM preloads WHERE setdatabase = 0)) AS kind
	FROM pg_database LEFT JOIN preloads ON setdatabase = oid
	WHERE datallowconn AND NOT datistemplate AND datconnlimit NOT IN (0, -2))
SELECT datname, oid, coalesce(nullif(datcollate, 'C'), nullif(datctype, 'C')), kind
FROM (SELECT *, row_number() OVER (PARTITION BY kind ORDER BY oid) AS n FROM kinds) k
WHERE n <= 16 ORDER BY n, oid LIMIT 256`

	faultUnvisited = "the node has not tried the databases of PostgreSQL yet"
)

// database is one that the node visits.
type database struct {
	identity
	visited time.Time // zero: a visit is due
	finding
	since protocol.LSN // this server's position after its harm had appeared; 0: unknown

	// What the other nodes have shown of a database with harm:
	less   []protocol.NodeID // these have less
	better []protocol.NodeID // these have shown that twice in a row, so it is no passing moment
	shared bool              // none has less, and the primary is among those that have answered
}

type identity struct {
	name, locale, kind string
	oid                uint64
}

// Databases finds the databases that this machine cannot serve, as for a missing locale or library. The WAL reaches
// them all the same, so only a login tells.
//
// That is a fault of a replica, unless no node does better. A primary goes on serving its other databases, and names
// the nodes that have shown that they do better.
type Databases struct {
	Role   *role.State
	Server *process.Server
	Peers  *session.Peers
	Chores *session.Session

	report role.Shared[databaseReport]

	// Owned by Run:
	rota
	listed           time.Time
	server           *process.Postmaster // of the last list
	loaded, snapshot string              // the answer to askChanges at that time
	missed           bool                // a query of this round has told nothing
}

// databaseReport sums up the last visits.
type databaseReport struct {
	began    time.Time // the first visits since the node has started, or their repetition on a new server
	complete bool      // each kind has had one that told something, or pace.Patience has passed
	fault    string
	better   []protocol.NodeID
	warnings codes.List
}

// Amend adds the last report to a condition of the server.
func (w *Databases) Amend(c *failover.Condition) {
	r, now := w.report.Look(), w.Role.Look()
	switch ready := now.Primacy == nil && (c.Fault == "" || c.Disconnected); {
	case ready && r.fault != "":
		c.Fault, c.Disconnected = r.fault, false
	case r.fault != "":
		c.Findings = append(codes.Of(codeOf(r.fault), r.fault), c.Findings...)
	case ready && !r.complete && now.Target.Named() && (r.began.IsZero() || time.Since(r.began) < pace.Patience):
		c.Fault, c.Disconnected = cmp.Or(c.Fault, faultUnvisited), false
	}
	if now.Primacy != nil {
		c.Better = r.better
	}
	c.Findings = slices.Concat(c.Findings, r.warnings)
}

// Run visits databases until the node closes.
func (w *Databases) Run() {
	for ctx := w.Role.Life; ctx.Err() == nil; {
		pause := pace.PollSlow
		if w.round(ctx); !w.report.Look().complete {
			pause = pace.Poll
		}
		_ = role.Sleep(ctx, pace.Next(w.Server.Node, pause))
	}
}

func (w *Databases) round(ctx context.Context) {
	if now := w.Role.Look(); now.Primacy != nil && now.Phase != role.Serving || !w.Server.Ready() {
		return
	}
	r := w.report.Look()
	if w.missed = false; !r.complete {
		if w.repeatAll(); w.Server.Current() != w.server {
			r.began = time.Now()
			w.report.Set(r)
		}
	}
	if !r.complete || time.Since(w.listed) > listEvery-pace.Poll { // a round may be early
		w.list(ctx)
	}
	for db := w.next(time.Now()); db != nil && ctx.Err() == nil; db = w.ofNewKind() {
		w.examine(ctx, db)
		w.publish(r.complete)
	}
	w.publish(r.complete || !w.missed || time.Since(r.began) >= pace.Patience)
}

// list brings the rota up to date. It reads the catalogs only after a transaction.
func (w *Databases) list(ctx context.Context) {
	p := w.Server.Current()
	if w.listed = time.Now(); p != w.server {
		w.server, w.loaded, w.snapshot = p, "", ""
		w.repeatAll()
	}
	changes, err := w.Chores.Poll(ctx, pace.Patience, askChanges)
	if lasting(err) && len(w.all) == 0 { // the node's own database does not open
		w.replace([]identity{{name: "postgres"}})
	}
	if err != nil {
		w.missed = w.missed || !lasting(err)
		return
	}
	if loaded := changes[0][0]; loaded != w.loaded {
		w.loaded = loaded
		w.repeatAll()
	}
	if changes[0][1] == w.snapshot {
		return
	}
	icuLocale := "datlocale"
	if w.Server.InUse().Major < 17 {
		icuLocale = "daticulocale"
	}
	rows, err := w.Chores.Query(ctx, pace.Patience, fmt.Sprintf(askDatabases, icuLocale))
	if err != nil {
		w.missed = true
		return
	}
	listed := make([]identity, len(rows))
	for i, row := range rows {
		oid, _ := strconv.ParseUint(row[1], 10, 32) // the server has printed it
		listed[i] = identity{name: row[0], oid: oid, locale: row[2], kind: row[3]}
	}
	w.snapshot = changes[0][1]
	w.replace(listed)
}

// examine visits a database here, and on the other nodes if it finds harm. It waits for a login however long that
// takes, because each new attempt would leave another process behind that waits for the same lock.
func (w *Databases) examine(ctx context.Context, db *database) {
	found, err := visit(ctx, w.login, db)
	if err == nil && found.harm > db.harm { // the database may just have been dropped or renamed
		if w.list(ctx); slices.Contains(w.all, db) {
			found, err = visit(ctx, w.login, db)
		}
	}
	if db.visited = time.Now(); err != nil || !slices.Contains(w.all, db) {
		w.missed = true
		return
	}
	if found.cause != db.cause && found.harm > 0 {
		w.Server.Log.Warn(found.cause)
		db.since = 0
		if rows, err := w.Chores.Query(ctx, pace.Patience, askPosition); err == nil {
			db.since = wal.LSNOrZero(rows[0][0])
		}
	}
	if w.note(db, found); found.harm > 0 && w.Peers.Trusted {
		if !w.report.Look().complete { // the wait for a dead node would outlast faultUnvisited
			w.publish(false)
		}
		w.compare(ctx, db)
	}
}

// noConversion keeps the names in an answer of the server fit for the next statement, whatever the encoding.
var noConversion = []string{"client_encoding", "SQL_ASCII"}

func (w *Databases) login(ctx context.Context, database string) (*pgwire.Conn, error) {
	s := w.Server
	return pgwire.Connect(ctx, s.Dir, s.Port, process.AdminRole, database,
		slices.Concat(s.InUse().SessionSettings(), noConversion)...)
}

// compare visits a database with harm on the other nodes. If too few answer, the last verdict stays.
func (w *Databases) compare(ctx context.Context, db *database) {
	now := w.Role.Look()
	var less, same []protocol.NodeID
	for _, id := range now.Quorum.Nodes {
		if id == w.Server.Node {
			continue
		}
		asking, cancel := context.WithTimeout(ctx, w.Server.Distances.To(id).Work())
		theirs, err := visit(asking, func(ctx context.Context, database string) (*pgwire.Conn, error) {
			return w.Peers.Login(ctx, stream.Peer{Node: id}, database, noConversion...)
		}, db)
		switch cancel(); {
		case err != nil:
		case theirs.harm >= db.harm:
			same = append(same, id)
		case theirs.replay != 0 && theirs.replay < db.since: // it may not know of the need yet
		case !theirs.beside || db.beside:
			less = append(less, id)
		}
	}
	db.better = slices.DeleteFunc(db.less, func(id protocol.NodeID) bool { return !slices.Contains(less, id) })
	if db.less = less; len(less) > 0 {
		db.shared = false
	} else if slices.Contains(same, now.Target.Primary) || now.Primacy != nil && len(same) > 0 {
		db.shared = true
	}
}

// publish makes the report. It has one text of each sort, because thousands of databases may lack the same.
func (w *Databases) publish(complete bool) {
	r := databaseReport{began: w.report.Look().began, complete: complete}
	var own, shared, changed, lacking []string
	for _, db := range w.all {
		switch {
		case db.harm > 0 && db.shared:
			shared = append(shared, db.cause)
		case db.harm > 0:
			if own = append(own, db.cause); len(r.better) == 0 {
				r.better = db.better
			}
		}
		if db.warning != "" {
			lacking = append(lacking, db.warning)
		}
		if db.changed != "" {
			changed = append(changed, db.changed)
		}
	}
	r.fault = firstOf(own)
	r.warnings.Add(codeOf(firstOf(shared)), firstOf(shared))
	r.warnings.Add(codes.PostgresCollationChanged, firstOf(changed))
	r.warnings.Add(codes.PostgresObjectUnusable, firstOf(lacking))
	w.report.Set(r)
}

func firstOf(texts []string) string {
	switch len(texts) {
	case 0:
		return ""
	case 1:
		return texts[0]
	}
	return texts[0] + ". Other databases are affected too"
}
