package proxy

import (
	"cmp"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgproto3"
)

// ownStatement names the proxy's prepared statement. The unnamed one belongs to the client.
var ownStatement = "aiondb_ha_proxy_" + strings.ToLower(rand.Text())

// maxRollbacks limits the attempts to end a failed transaction of the proxy. A timeout can cancel each.
const maxRollbacks = 10

// customName matches the name of a custom variable.
var customName = regexp.MustCompile(`^[\pL_][\pL\d_$]*(\.[\pL_][\pL\d_$]*)+$`)

// The kinds of items. The first four are those of aiondb_guard.session.
const (
	kindSet      = "s" // a setting that the session has changed
	kindLogin    = "l" // a setting that the login has made; it is only compared
	kindDefined  = "d" // a custom variable that exists without a value
	kindObstacle = "x" // state that cannot move
	kindCurrent  = "c" // a setting of unknown origin; it is set if it differs
	kindPrepare  = "q" // a statement from PREPARE
	kindParse    = "p" // a statement from Parse
	kindDefault  = "r" // what RESET would make of a setting; it is only compared
	kindFact     = "f" // something else that is only compared
	kindHeld     = "h" // state that cannot move, and that applications often hold only for a moment
	kindLibrary  = "b" // the prefix of the settings of a library that is loaded
)

// The rows that are no items.
const (
	rowSettings = "settings"
	rowIdentity = "identity"
	rowDefaults = "defaults"
	rowPrepared = "prepared"
)

// The statements of a snapshot. The session's search_path may lead anywhere, so names have their schema unless
// pathSQL comes before them.
const (
	// beginSQL overrides the session's defaults, with which a transaction may wait for the end of others.
	beginSQL = `begin isolation level read committed, read only`

	// commitSQL stays in pg_stat_activity while the session is idle, so it says whose it is.
	commitSQL = `commit /* aiondb-ha proxy */`

	// settingsSQL reads before it changes anything. A call of set_config also keeps it out of parallel workers.
	settingsSQL = `select 'settings', pg_catalog.current_setting('aiondb_guard.session', true),
 pg_catalog.current_setting('statement_timeout'), pg_catalog.set_config('statement_timeout', '0', true)`

	// declaredSQL stands in for the guard. $1 has the custom variables.
	declaredSQL = `select k, pg_catalog.encode(pg_catalog.convert_to(n, pg_catalog.getdatabaseencoding()), 'hex'),
 pg_catalog.encode(pg_catalog.convert_to(v, pg_catalog.getdatabaseencoding()), 'hex'), '' from (
 select case when source operator(pg_catalog.=) 'session' then 's' else 'l' end, name, setting
 from pg_catalog.pg_settings where source operator(pg_catalog.~) '^(session|client|database|user|global)'
  and name operator(pg_catalog.!~) '^transaction_(isolation|read_only|deferrable)$'
  and (name operator(pg_catalog.!~) '[.]' or name operator(pg_catalog.<>) all (pg_catalog.string_to_array($1, ',')))
 union all select 'c', n, pg_catalog.current_setting(n, true)
 from pg_catalog.unnest(pg_catalog.string_to_array($1, ',')) n) s(k, n, v) where v is not null`

	// limitsSQL keeps the client from waiting behind a lock, and its settings from ending the session.
	limitsSQL = `select pg_catalog.concat(pg_catalog.set_config('statement_timeout', '0', true),
 pg_catalog.set_config('lock_timeout', '50', true), pg_catalog.set_config('exit_on_error', 'off', true),
 pg_catalog.set_config('idle_in_transaction_session_timeout', '0', true),
 case when pg_catalog.current_setting('transaction_timeout', true) is not null
  then pg_catalog.set_config('transaction_timeout', '0', true) end)`

	// verbatimSQL turns the conversion of texts off, which can lose characters.
	verbatimSQL = `select pg_catalog.set_config('client_encoding', 'SQL_ASCII', true)`

	pathSQL = `select pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true)`

	// identitySQL has OIDs, because a name can pass to another role or database.
	identitySQL = `select 'identity', current_setting('session_authorization'), current_setting('role'),
 concat_ws(' ', datid, usesysid, to_regrole(quote_ident(session_user))::oid, to_regrole(quote_ident(current_user))::oid)
from pg_stat_get_activity(pg_backend_pid())`

	// defaultsSQL follows RESET ROLE and RESET ALL. Its last column keeps it out of parallel workers.
	defaultsSQL = `select 'defaults', pg_catalog.current_setting('aiondb_guard.session', true),
 pg_catalog.to_regrole(pg_catalog.quote_ident(current_user))::pg_catalog.oid, pg_catalog.pg_my_temp_schema()`

	// objectsSQL leaves out the libraries that only the start of a server can load.
	objectsSQL = `select case when from_sql then 'q' else 'p' end, name, statement,
 array_to_string(parameter_types::oid[], ' ') from pg_prepared_statements where name <> $1
union all select 'prepared', name, extract(epoch from prepare_time)::text, '' from pg_prepared_statements
union all select 'x', 'temporary objects', '', '' where pg_my_temp_schema() <> 0 and exists (
 select from pg_depend where refclassid = 'pg_namespace'::regclass and refobjid = pg_my_temp_schema())
union all select 'h', 'a cursor WITH HOLD', '', '' where exists (select from pg_cursors where is_holdable)
union all select 'x', 'a channel from LISTEN', '', '' where exists (select from pg_listening_channels())
union all select 'h', 'an advisory lock', '', '' where exists (
 select from pg_locks where locktype = 'advisory' and pid = pg_backend_pid())
union all select 'b', split_part(name, '.', 1), '', '' from pg_settings where strpos(name, '.') > 0
 group by 2 having every(context <> 'postmaster')`
)

// item is one piece of the state of a session, in the server's encoding.
type item struct{ kind, name, value, types string }

func (it item) isStatement() bool { return it.kind == kindPrepare || it.kind == kindParse }

// label names the item in an error.
func (it item) label() string {
	if it.kind == kindDefault {
		return fmt.Sprintf("the default of %q", it.name)
	}
	return fmt.Sprintf("%q", it.name)
}

// snapshot is the state of an idle session.
type snapshot struct {
	fresh    bool   // the session has sent nothing yet, so a login restores it
	blank    bool   // it is fresh, and the proxy has not yet tried to read what its login has made
	updated  bool   // requests have followed, and the settings are from the guard's report; see reserve
	obstacle string // why the session cannot move
	passing  bool   // all its obstacles are of kindHeld
	failed   bool   // the obstacle is an error of the server, which another session can cure

	user, role string
	identity   string            // the OIDs of the database and the roles
	items      []item            // sorted
	libraries  []string          // see kindLibrary
	shapes     string            // the parameter and result types of the named statements
	prepared   map[string]string // when each of those was prepared on its link

	hasUnnamed bool   // the unnamed statement moves
	unnamed    string // its types
}

// own returns the messages that run one of the proxy's statements, once for each list of arguments.
func own(buf []byte, sql string, runs ...[]string) []byte {
	if len(runs) == 0 {
		runs = [][]string{nil}
	}
	buf = encode(buf, &pgproto3.Parse{Name: ownStatement, Query: sql})
	for _, arguments := range runs {
		bind := &pgproto3.Bind{PreparedStatement: ownStatement}
		for _, argument := range arguments {
			bind.Parameters = append(bind.Parameters, append([]byte{}, argument...)) // nil would be NULL
		}
		buf = encode(buf, bind, &pgproto3.Execute{})
	}
	return encode(buf, &pgproto3.Close{ObjectType: 'S', Name: ownStatement})
}

// ownAll returns the messages that run statements of the proxy without arguments.
func ownAll(statements ...string) (messages []byte) {
	for _, sql := range statements {
		messages = own(messages, sql)
	}
	return messages
}

// endOwn ends a transaction of the proxy, and closes its statement. After an error, COMMIT rolls back.
var endOwn = slices.Concat(encode(nil, &pgproto3.Close{ObjectType: 'S', Name: ownStatement}), own(nil, commitSQL),
	encode(nil, &pgproto3.Sync{}), marker)

// endOwnSyncs is the number of Sync messages in endOwn.
const endOwnSyncs = 2

// transactionSyncs is the number of Sync messages in the result of transaction.
const transactionSyncs = 1 + endOwnSyncs

// transaction puts messages into a transaction that cannot write.
func transaction(messages []byte) []byte {
	return slices.Concat(own(nil, beginSQL), messages, encode(nil, &pgproto3.Sync{}), endOwn)
}

// run sends messages as one transaction that cannot write. It leaves the session idle and without the proxy's
// statement, even if they fail. That takes no further round trip, so a request of the client can follow at once.
func (l *link) run(messages []byte) (*reply, error) {
	if err := l.unstick(); err != nil {
		return nil, err
	}
	r, err := l.ask(transaction(messages), transactionSyncs)
	if r == nil {
		return nil, err
	}
	if err := l.unstick(); err != nil {
		return nil, err
	}
	return r, err
}

// unstick ends a transaction of the proxy whose COMMIT a timeout or a cancel request has hit.
func (l *link) unstick() error {
	if !l.awaitReply(nil) {
		return errLinkLost
	}
	for tries := 0; l.stuck.Load(); tries++ {
		if tries == maxRollbacks {
			l.cut()
		}
		if r, err := l.ask(endOwn, endOwnSyncs); r == nil {
			return err
		}
	}
	return nil
}

// readState takes the snapshot of the idle session on a link. An error means that there is none yet.
func (s *session) readState(l *link, hasUnnamed bool) (*snapshot, error) {
	if !l.listable {
		return &snapshot{obstacle: "it has run a statement, and only PostgreSQL can list the state of a session"}, nil
	}
	s.proxy.metrics.snapshots.Inc()
	state, err := s.readItems(l, false)
	if err == nil && state.obstacle == "" {
		err = s.readStatements(l, state, hasUnnamed)
	}
	if err != nil && !isTransient(err) {
		return &snapshot{obstacle: "its state cannot be read (" + err.Error() + ")",
			failed: errors.As(err, new(*sqlError))}, nil
	} else if err == nil && state.obstacle != "" {
		return &snapshot{obstacle: state.obstacle, passing: state.passing}, nil
	}
	return state, err
}

// readLogin takes the snapshot of a fresh session: its identity and its defaults. Without them it moves too.
func (s *session) readLogin(l *link) (*snapshot, error) {
	s.proxy.metrics.snapshots.Inc()
	state, err := s.readItems(l, true)
	if isTransient(err) {
		return nil, err
	} else if err != nil {
		return &snapshot{fresh: true}, nil
	}
	return &snapshot{fresh: true, identity: state.identity,
		items: slices.DeleteFunc(state.items, func(it item) bool { return it.kind != kindDefault })}, nil
}

// isTransient reports whether the proxy's own statements may succeed later, or on another link.
func isTransient(err error) bool {
	var answer *sqlError
	return errors.Is(err, errLinkLost) || errors.Is(err, errOvertaken) || errors.As(err, &answer) && answer.transient()
}

// readItems reads settings, identity and prepared statements, and then what RESET would make of them.
func (s *session) readItems(l *link, fresh bool) (*snapshot, error) {
	declared := s.proxy.cfg.CustomVariables
	var standIn []byte
	if (declared != nil || fresh) && !l.hasGuard {
		standIn = own(nil, declaredSQL, []string{strings.Join(declared, ",")})
	}
	r, err := l.run(itemMessages(standIn))
	if err != nil {
		return nil, err
	}
	state, settings, err := parseItems(r.rows)
	if err != nil {
		return nil, err
	}
	l.hasGuard = settings[1] != ""
	held := state.obstacle
	switch {
	case l.hasGuard:
	case standIn == nil:
		state.obstacle = "the server has no aiondb_guard that lists its settings (see aiondb-ha postgres install-guard)"
		s.proxy.perUser.Warn("the primary has no aiondb_guard, or an older one, so sessions that have run a statement " +
			"cannot move: run `aiondb-ha postgres install-guard` on the nodes, or give --custom-variables")
	case state.role != "none" || state.user != s.startup.parameters["user"]:
		state.obstacle = "it has changed its role, which can hide settings, and the server has no aiondb_guard"
	default: // declaredSQL has seen the value from settingsSQL
		state.items = slices.DeleteFunc(state.items, func(it item) bool {
			return it.kind == kindSet && it.name == "statement_timeout"
		})
		state.items = append(state.items, item{kind: kindCurrent, name: "statement_timeout", value: settings[2]})
	}
	state.passing = state.passing && state.obstacle == held
	sortItems(state.items)
	return state, nil
}

// itemMessages returns the messages of readItems. standIn replaces the guard.
func itemMessages(standIn []byte) []byte {
	return slices.Concat(own(nil, settingsSQL), standIn,
		ownAll(limitsSQL, verbatimSQL, pathSQL, identitySQL), own(nil, objectsSQL, []string{ownStatement}),
		ownAll("savepoint s", "reset role", "reset all", defaultsSQL), standIn, own(nil, "rollback to s"))
}

// parseItems reads the answers to itemMessages. It also returns the row of settingsSQL.
func parseItems(rows [][]string) (state *snapshot, settings []string, err error) {
	rows = slices.DeleteFunc(rows, func(row []string) bool { return len(row) != 4 }) // those of set_config
	defaults := slices.IndexFunc(rows, func(row []string) bool { return row[0] == rowDefaults })
	if defaults < 0 || rows[0][0] != rowSettings {
		return nil, nil, errMalformed
	}
	state, reset, hasGuard := new(snapshot), new(snapshot), rows[0][1] != ""
	if err := cmp.Or(state.addRows(rows[:defaults], hasGuard), reset.addRows(rows[defaults:], hasGuard)); err != nil {
		return nil, nil, err
	}
	state.items = append(state.items, item{kind: kindDefault, name: "role", value: rows[defaults][2]})
	for _, it := range reset.items {
		if it.kind == kindLogin || it.kind == kindCurrent {
			state.items = append(state.items, item{kind: kindDefault, name: it.name, value: it.value})
		}
	}
	sortItems(state.items)
	return state, rows[0], nil
}

func sortItems(items []item) {
	slices.SortFunc(items, func(a, b item) int {
		return cmp.Or(cmp.Compare(a.kind, b.kind), cmp.Compare(a.name, b.name))
	})
}

// addRows adds the rows of the proxy's statements. The guard's listing replaces those of declaredSQL.
func (state *snapshot) addRows(rows [][]string, hasGuard bool) error {
	for _, row := range rows {
		var items []item
		var err error
		switch row[0] {
		case rowSettings, rowDefaults:
			if hasGuard {
				items, err = parseListing(row[1])
			}
		case rowIdentity:
			state.user, state.role, state.identity = row[1], row[2], row[3]
		case rowPrepared:
			if state.prepared == nil {
				state.prepared = map[string]string{}
			}
			state.prepared[row[1]] = row[2]
		case kindLibrary:
			state.libraries = append(state.libraries, row[1])
		case kindPrepare, kindParse, kindObstacle, kindHeld:
			items = []item{{row[0], row[1], row[2], row[3]}}
		default:
			if !hasGuard {
				items = make([]item, 1)
				items[0], err = parseSetting(row[:3])
			}
		}
		if err != nil {
			return err
		}
		state.items = append(state.items, items...)
	}
	state.findObstacle()
	return nil
}

// findObstacle notes the items that cannot move.
func (state *snapshot) findObstacle() {
	for _, kind := range []string{kindHeld, kindObstacle} {
		if i := slices.IndexFunc(state.items, func(it item) bool { return it.kind == kind }); i >= 0 {
			state.obstacle, state.passing = "it has "+state.items[i].name, kind == kindHeld
		}
	}
}

// parseListing reads the value of aiondb_guard.session, which postgres/guard/session.h defines.
func parseListing(listing string) (items []item, err error) {
	fields := strings.Split(listing, " ")
	if fields[0] != "1" {
		return nil, errors.New("aiondb_guard lists it in an unknown format: upgrade the proxy")
	}
	for _, field := range fields[1:] {
		setting, err := parseSetting(strings.Split(field, ":"))
		if err != nil {
			return nil, err
		}
		items = append(items, setting)
	}
	return items, nil
}

// parseSetting reads a kind, and a name and a value in hexadecimal.
func parseSetting(parts []string) (item, error) {
	kinds := []string{kindSet, kindLogin, kindDefined, kindObstacle, kindCurrent}
	if len(parts) != 3 || !slices.Contains(kinds, parts[0]) {
		return item{}, fmt.Errorf("%w in the list of settings", errMalformed)
	}
	name, badName := hex.DecodeString(parts[1])
	value, badValue := hex.DecodeString(parts[2])
	return item{kind: parts[0], name: string(name), value: string(value)}, errors.Join(badName, badValue)
}

// readStatements checks that the prepared statements can be prepared again, and adds what their meaning depends on.
func (s *session) readStatements(l *link, state *snapshot, hasUnnamed bool) error {
	var unnamed pgproto3.Parse
	hasUnnamed = hasUnnamed && unnamed.Decode(s.unnamed[headerBytes:]) == nil
	s.mu.Lock()
	state.obstacle = s.drift.review(state.items)
	state.hasUnnamed = hasUnnamed && s.drift.keepsUnnamed(unnamed.Query)
	needed := s.drift.needed
	if state.hasUnnamed {
		needed |= inputsOf(unnamed.Query)
	}
	state.addFacts(needed, l.parameters)
	mayLeave := l.seat != nil && l == s.link
	s.mu.Unlock()
	if state.obstacle != "" { // Describe could make the server parse a statement again
		return nil
	}
	withUnnamed := state.hasUnnamed && describable(unnamed.Query)
	err := state.describe(l, withUnnamed)
	if mayLeave && hasCode(err, codeLocked) {
		err = s.describeBesideLock(l, state, withUnnamed)
	}
	if err == nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		l.keepShapes(state)
	}
	return err
}

// addFacts adds the parameters that the prepared statements need, because the next server may have another
// configuration. It also notes a statement whose text cannot be sent again.
func (state *snapshot) addFacts(needed inputs, parameters map[string]string) {
	for _, name := range (needed & inReported).names() {
		state.items = append(state.items, item{kind: kindFact, name: name, value: parameters[name]})
	}
	for _, it := range state.items {
		if it.kind == kindPrepare && keyword(it.value) != "prepare" {
			state.obstacle = "one of its PREPARE statements came in a query with multiple commands"
		}
	}
}

// describeMessages returns the messages that ask for the types of the named statements, or nil.
func (state *snapshot) describeMessages() (messages []byte) {
	for _, it := range state.described() {
		messages = encode(messages, &pgproto3.Describe{ObjectType: 'S', Name: it.name})
	}
	if messages == nil {
		return nil
	}
	return append(ownAll(limitsSQL, verbatimSQL), messages...)
}

// describe records the types of the prepared statements, because the client may have cached them.
func (state *snapshot) describe(l *link, withUnnamed bool) error {
	if messages := state.describeMessages(); messages != nil {
		r, err := l.run(messages)
		if err != nil {
			return fmt.Errorf("a prepared statement, perhaps in the driver's cache, fails outside a transaction: %w", err)
		}
		state.shapes = string(r.shapes)
	}
	if !withUnnamed {
		return nil
	}
	r, err := l.run(encode(ownAll(limitsSQL, verbatimSQL), &pgproto3.Describe{ObjectType: 'S'}))
	if state.hasUnnamed = err == nil; state.hasUnnamed {
		state.unnamed = string(r.shapes)
	} else if isTransient(err) {
		return err
	}
	return nil
}

// difference names something that another snapshot has differently, or returns "".
func (state *snapshot) difference(other *snapshot) string {
	if state.user != other.user || state.role != other.role || state.identity != other.identity {
		return "it would have another role or database"
	}
	for _, pair := range [][2][]item{{state.items, other.items}, {other.items, state.items}} {
		has := make(map[item]bool, len(pair[1]))
		for _, it := range pair[1] {
			has[it] = true
		}
		// A report lacks the privileged settings of the login. They count as defaults too. A server keeps a custom
		// variable defined after it has left the configuration, so that says nothing about the session.
		differs := func(it item) bool {
			return !has[it] && it.kind != kindDefined && (!state.updated || it.kind != kindLogin)
		}
		if i := slices.IndexFunc(pair[0], differs); i >= 0 {
			return pair[0][i].label() + " differs"
		}
	}
	for _, prefix := range state.libraries {
		if !slices.Contains(other.libraries, prefix) {
			return fmt.Sprintf("the library with the settings %q is not loaded", prefix+".*")
		}
	}
	if state.shapes != other.shapes || state.unnamed != other.unnamed {
		return "a prepared statement has other types"
	}
	return ""
}
