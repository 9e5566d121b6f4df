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
)

// The statements of a snapshot. The session's search_path may lead anywhere, so names have their schema until
// objectsSQL, which runs under a search_path of its own.
const (
	// settingsSQL reads before it changes anything. A call of set_config also keeps it out of parallel workers.
	settingsSQL = `select pg_catalog.current_setting('aiondb_guard.session', true), session_user,
 pg_catalog.current_setting('role'), pg_catalog.current_setting('statement_timeout'),
 pg_catalog.set_config('statement_timeout', '0', true)`

	// declaredSQL stands in for the guard. $1 has the custom variables.
	declaredSQL = `select k, pg_catalog.encode(pg_catalog.convert_to(n, pg_catalog.getdatabaseencoding()), 'hex'),
 pg_catalog.encode(pg_catalog.convert_to(v, pg_catalog.getdatabaseencoding()), 'hex'), '' from (
 select case when source operator(pg_catalog.=) 'session' then 's' else 'l' end, name, setting
 from pg_catalog.pg_settings where source operator(pg_catalog.~) '^(session|client|database|user|global)'
  and name operator(pg_catalog.!~) '^(transaction_(isolation|read_only|deferrable)|statement_timeout)$'
  and (name operator(pg_catalog.!~) '[.]' or name operator(pg_catalog.<>) all (pg_catalog.string_to_array($1, ',')))
 union all select 'c', n, pg_catalog.current_setting(n, true)
 from pg_catalog.unnest(pg_catalog.string_to_array($1, ',')) n) s(k, n, v) where v is not null`

	pathSQL = `select pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true)`

	objectsSQL = `select case when from_sql then 'q' else 'p' end, name, statement,
 array_to_string(parameter_types::oid[], ' ') from pg_prepared_statements where name <> $1
union all select 'x', 'temporary objects', '', '' where pg_my_temp_schema() <> 0 and exists (
 select from pg_depend where refclassid = 'pg_namespace'::regclass and refobjid = pg_my_temp_schema())
union all select 'x', 'a cursor WITH HOLD', '', '' where exists (select from pg_cursors where is_holdable)
union all select 'x', 'a channel from LISTEN', '', '' where exists (select from pg_listening_channels())
union all select 'x', 'an advisory lock', '', '' where exists (
 select from pg_locks where locktype = 'advisory' and pid = pg_backend_pid())`

	// limitsSQL precedes Describe, which locks the tables of a statement. The client must not wait behind that.
	limitsSQL = `select pg_catalog.set_config('statement_timeout', '0', true),
 pg_catalog.set_config('lock_timeout', '50', true)`
)

// item is one piece of the state of a session. Name and value of a setting are in the server's encoding, those of a
// statement in the client's.
type item struct{ kind, name, value, types string }

// snapshot is the state of an idle session.
type snapshot struct {
	fresh    bool   // the session has sent nothing yet, so a login restores it
	obstacle string // why the session cannot move

	user, role string
	items      []item // sorted
	shapes     string // the parameter and result types of the named statements
	unnamed    string // the same for the unnamed statement; "" if there is none that works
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

// run sends messages as one transaction. It closes the proxy's statement even if they fail.
func (l *link) run(messages []byte) (*reply, error) {
	return l.ask(append(encode(messages, &pgproto3.Sync{}), marker...), 2)
}

// readState takes the snapshot of the idle session on a link. An error means that there is none yet.
func (s *session) readState(l *link, hasUnnamed bool) (*snapshot, error) {
	if !l.listable {
		return &snapshot{obstacle: "it has run a statement, and only PostgreSQL can list the state of a session"}, nil
	}
	s.proxy.metrics.snapshots.Inc()
	state, err := s.readItems(l)
	if err == nil && state.obstacle == "" {
		err = state.describe(l, hasUnnamed)
	}
	if err != nil && !isTransient(err) {
		return &snapshot{obstacle: "its state cannot be read (" + err.Error() + ")"}, nil
	}
	return state, err
}

// isTransient reports whether the proxy's own statements may succeed later, or on another link.
func isTransient(err error) bool {
	var answer *sqlError
	return errors.Is(err, errLinkLost) || errors.As(err, &answer) && answer.transient()
}

// readItems reads settings, identity and prepared statements.
func (s *session) readItems(l *link) (*snapshot, error) {
	declared := s.proxy.cfg.CustomVariables
	messages := own(nil, settingsSQL)
	withoutGuard := declared != nil && !l.hasGuard
	if withoutGuard {
		messages = own(messages, declaredSQL, []string{strings.Join(declared, ",")})
	}
	r, err := l.run(own(own(messages, pathSQL), objectsSQL, []string{ownStatement}))
	if err != nil {
		return nil, err
	}
	if len(r.rows) == 0 || len(r.rows[0]) != 5 {
		return nil, errMalformed
	}
	listing, timeout := r.rows[0][0], r.rows[0][3]
	state := &snapshot{user: r.rows[0][1], role: r.rows[0][2]}
	switch l.hasGuard = listing != ""; {
	case l.hasGuard:
		if state.items, err = parseListing(listing); err != nil {
			return nil, err
		}
	case !withoutGuard:
		state.obstacle = "the server has no aiondb_guard that lists its settings (see aiondb-ha postgres install-guard)"
		s.proxy.perUser.Warn("the primary has no aiondb_guard, or an older one, so sessions that have run a statement " +
			"cannot move: run `aiondb-ha postgres install-guard` on the nodes, or give --custom-variables")
	case state.role != "none" || state.user != s.startup.parameters["user"]:
		state.obstacle = "it has changed its role, which can hide settings, and the server has no aiondb_guard"
	default:
		state.items = []item{{kind: kindCurrent, name: "statement_timeout", value: timeout}}
	}
	return state, state.addRows(r.rows[1:], l.hasGuard)
}

// addRows adds the rows of declaredSQL and objectsSQL. The guard's listing replaces the former.
func (state *snapshot) addRows(rows [][]string, hasGuard bool) error {
	for _, row := range rows {
		switch {
		case len(row) == 1: // of pathSQL
		case len(row) != 4:
			return errMalformed
		case row[0] == kindPrepare || row[0] == kindParse || row[0] == kindObstacle:
			state.items = append(state.items, item{row[0], row[1], row[2], row[3]})
		case !hasGuard:
			setting, err := parseSetting(row[:3])
			if err != nil {
				return err
			}
			state.items = append(state.items, setting)
		}
	}
	slices.SortFunc(state.items, func(a, b item) int {
		return cmp.Or(cmp.Compare(a.kind, b.kind), cmp.Compare(a.name, b.name))
	})
	if i := slices.IndexFunc(state.items, func(it item) bool { return it.kind == kindObstacle }); i >= 0 {
		state.obstacle = "it has " + state.items[i].name
	}
	if state.obstacle != "" {
		state.items = nil
	}
	return nil
}

// parseListing reads the value of aiondb_guard.session, which show_session in postgres/guard defines.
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

// describe records the types of the prepared statements, because the client may have cached them.
func (state *snapshot) describe(l *link, hasUnnamed bool) error {
	var messages []byte
	for _, it := range state.items {
		if it.kind == kindPrepare || it.kind == kindParse {
			messages = encode(messages, &pgproto3.Describe{ObjectType: 'S', Name: it.name})
		}
	}
	if messages != nil {
		r, err := l.run(append(own(nil, limitsSQL), messages...))
		if err != nil {
			return fmt.Errorf("a prepared statement, perhaps in the driver's cache, fails outside a transaction: %w", err)
		}
		state.shapes = string(r.shapes)
	}
	if !hasUnnamed {
		return nil
	}
	r, err := l.run(encode(own(nil, limitsSQL), &pgproto3.Describe{ObjectType: 'S'}))
	if err == nil {
		state.unnamed = string(r.shapes)
	} else if isTransient(err) {
		return err
	}
	return nil
}

// difference names something that another snapshot has differently, or returns "".
func (state *snapshot) difference(other *snapshot) string {
	for _, pair := range [][2][]item{{state.items, other.items}, {other.items, state.items}} {
		has := make(map[item]bool, len(pair[1]))
		for _, it := range pair[1] {
			has[it] = true
		}
		if i := slices.IndexFunc(pair[0], func(it item) bool { return !has[it] }); i >= 0 {
			return fmt.Sprintf("%q differs", pair[0][i].name)
		}
	}
	switch {
	case state.user != other.user || state.role != other.role:
		return "the role differs"
	case state.shapes != other.shapes || state.unnamed != other.unnamed:
		return "a prepared statement has other types"
	}
	return ""
}
