package health

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/internal/findings/codes"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// The kinds of rows that askNeeds returns.
const (
	// Without these, clients cannot use the database, or get other answers.
	needLocale, needLibrary, needSetting = "locale", "library", "setting"
	// Any user can name these, so their lack is only a warning.
	needCollation, needDictionary, needRoleSetting = "collation", "dictionary", "default of a role"

	otherVersion = "version"
	replayed     = "replayed" // a replica returns its position as the name
)

// askNeeds lists what a database needs of its machine: the kind, the name, and a statement that fails without it. For
// otherVersion the third column has both versions. The arguments are the OID of the database, and whether the session
// is in that database or beside it.
//
// The statements load only libraries that a login of a client would load, and those of functions if their files seem to
// be missing. The same goes for dictionaries, which can take seconds. The owner of a database can set
// local_preload_libraries, so those names count only within the directory to which PostgreSQL restricts them.
//
// From version 18 on, the library of a function is sought in dynamic_library_path even if its name has $libdir.
//
// A session that lasts would fail a DROP DATABASE after 5 s, so the server ends that of a suspended node.
const askNeeds = `SET search_path = pg_catalog; SET lock_timeout = '1s'; SET statement_timeout = '2s';
SET idle_session_timeout = '2s';
WITH db AS MATERIALIZED (SELECT * FROM pg_database WHERE oid = %[1]d),
lists (name, list, role) AS (
	SELECT split_part(s, '=', 1), substr(s, strpos(s, '=') + 1), setrole FROM pg_db_role_setting, unnest(setconfig) s
	WHERE setdatabase IN (0, %[1]d)
	UNION ALL (SELECT DISTINCT ON (lower(name)) lower(name), setting, 0 FROM pg_file_settings
		WHERE name ~* '_preload_libraries$' ORDER BY lower(name), seqno DESC)),
preloads AS (SELECT name, role, coalesce(m[1], rtrim(m[2])) AS library
	FROM lists, regexp_matches(list, '"([^"]*)"|([^", ][^,]*)', 'g') m WHERE name ~ '_preload_libraries$'),
libraries AS (
	SELECT library FROM preloads WHERE name = 'session_preload_libraries' AND library <> ''
	UNION SELECT '$libdir/plugins/' || substring(library FROM '[^/]+$') FROM preloads
	WHERE name = 'local_preload_libraries' AND role = 0 AND library ~ '^([$]libdir/plugins/)?[^/]+$'
	UNION SELECT CASE WHEN current_setting('server_version_num')::int < 180000 THEN probin
		ELSE regexp_replace(probin, '^[$]libdir/([^/]+)$', '\1') END
	FROM (SELECT DISTINCT probin FROM pg_proc WHERE %[2]t AND oid >= 16384 AND prolang = 13) p,
		(SELECT setting AS libdir FROM pg_config() WHERE name = 'PKGLIBDIR') c
	WHERE NOT EXISTS (SELECT FROM unnest('{.so,.dylib,""}'::text[]) suffix WHERE (pg_stat_file(CASE WHEN probin ~ '/'
		THEN replace(probin, '$libdir', libdir) ELSE libdir || '/' || probin END || suffix, true)).size IS NOT NULL)),
dictionaries AS (SELECT DISTINCT d.oid, dictname FROM pg_ts_dict d,
	regexp_matches(dictinitoption, '(?:stopwords|synonyms|afffile|dictfile|rules) = ''([a-z0-9_]+)''', 'g') m
	WHERE %[2]t AND d.oid >= 16384 AND m[1] NOT IN (SELECT split_part(pg_ls_dir(setting || '/tsearch_data', true, false),
		'.', 1) FROM pg_config() WHERE name = 'SHAREDIR')),
collations AS MATERIALIZED (SELECT * FROM pg_collation WHERE %[2]t AND oid IN (SELECT refobjid FROM pg_depend
	WHERE refclassid = 'pg_collation'::regclass) ORDER BY oid LIMIT 64),
versions (name, built, actual) AS (
	SELECT 'default', datcollversion, pg_database_collation_actual_version(oid) FROM db WHERE datcollversion <> ''
	UNION ALL SELECT collname, collversion, pg_collation_actual_version(oid) FROM collations WHERE collversion <> '')
SELECT '` + needLocale + `', l, format('SELECT set_config(''lc_time'', %%L, true)', l)
	FROM db, unnest(ARRAY[datcollate, datctype]) l WHERE NOT %[2]t
UNION ALL SELECT '` + needCollation + `', collname::text, format('SELECT ''a'' < ''b'' COLLATE %%s.%%I',
	collnamespace::regnamespace, collname) FROM collations
UNION ALL (SELECT '` + needDictionary + `', dictname::text, format('SELECT ts_lexize(%%s::oid, ''a'')', oid)
	FROM dictionaries ORDER BY oid LIMIT 64)
UNION ALL (SELECT DISTINCT role_kind, name, format('SELECT set_config(%%L, %%L, true)', name, list)
	FROM lists, concat(CASE role WHEN 0 THEN '` + needSetting + `' ELSE '` + needRoleSetting + `' END) role_kind
	WHERE name ~* '^(timezone(_abbreviations)?|lc_(messages|monetary|numeric|time))$' ORDER BY 1 DESC, 3 LIMIT 64)
UNION ALL SELECT '` + replayed + `', pg_last_wal_replay_lsn()::text, '' WHERE pg_is_in_recovery()
UNION ALL SELECT '` + otherVersion + `', name, format('%%s, and this machine has %%s', built, coalesce(actual, 'none'))
	FROM versions WHERE built IS DISTINCT FROM actual
UNION ALL (SELECT '` + needLibrary + `', library, format('LOAD %%L', library) FROM libraries ORDER BY 2 LIMIT 64)`

// closed is the harm of a database to which no client can log in.
const closed = math.MaxInt

// login opens a session of the superuser in a database of one server.
type login func(ctx context.Context, database string) (*pgwire.Conn, error)

// finding is the result of a visit to a database.
type finding struct {
	harm    int          // how many of its libraries and settings fail, or closed
	cause   string       // of the harm
	warning string       // about what only some of its users need
	changed string       // the warning about a collation of another version
	replay  protocol.LSN // how far a replica had got; 0 on a primary
	beside  bool         // pg_hba.conf keeps the node out, so it has seen only the locale and the preloaded libraries
}

// lasting reports whether the server has returned an error that load, locks and restarts do not explain.
func lasting(err error) bool {
	code := pgwire.Code(err)
	passing := []string{"08", "28", "40", "53", "55", "57"} // classes of SQLSTATE
	return len(code) > 2 && !slices.Contains(passing, code[:2])
}

// visit logs in to a database, and tries what it needs. An error means that nothing was learned.
func visit(ctx context.Context, open login, db *database) (f finding, _ error) {
	conn, err := open(ctx, db.name)
	if f.beside = pgwire.Unauthorized(err); f.beside {
		conn, err = open(ctx, "postgres")
	} else if lasting(err) {
		return db.closedBy(err), nil
	}
	if err != nil {
		return f, err
	}
	defer conn.Close()
	needs, err := conn.Query(ctx, fmt.Sprintf(askNeeds, db.oid, !f.beside))
	if err != nil {
		return f, err
	}
	for _, need := range needs {
		kind, name, statement := need[0], need[1], need[2]
		if kind == replayed {
			f.replay = wal.LSNOrZero(name)
			continue
		}
		if kind == otherVersion {
			f.changed = fmt.Sprintf("the collation %q of the database %q was built with version %s, so indexes on text may "+
				"give wrong results here: see docs/postgresql/updates.md", name, db.name, plain(statement))
			continue
		}
		switch _, err := conn.Query(ctx, statement); {
		case err == nil:
		case !lasting(err):
			return f, err
		case kind == needLocale:
			return db.closedBy(err), nil
		case kind == needLibrary:
			f.harm++
			f.cause = fmt.Sprintf("PostgreSQL cannot load the library %.100q of the database %q: %s. Install it on this "+
				"machine", name, db.name, plain(err.Error()))
		case kind == needSetting:
			f.harm++
			f.cause = db.unusable(kind, name, err)
		case !strings.HasPrefix(pgwire.Code(err), "42") && pgwire.Code(err) != "3F000": // else it was just dropped
			f.warning = db.unusable(kind, name, err)
		}
		if conn.Broken() { // a library may end the session
			break
		}
	}
	return f, nil
}

func (db *database) unusable(kind, name string, err error) string {
	return fmt.Sprintf("PostgreSQL cannot use the %s %q of the database %q: %s. Install on this machine what is missing",
		kind, name, db.name, plain(err.Error()))
}

func (db *database) closedBy(err error) finding {
	if process.OutOfSpace(err.Error()) {
		return finding{harm: closed, cause: fmt.Sprintf("PostgreSQL cannot open the database %q, probably because its "+
			"disk is full: %s. Free space there", db.name, plain(err.Error()))}
	}
	locale := ""
	if db.locale != "" {
		locale = fmt.Sprintf(", such as its locale %.100q", db.locale)
	}
	return finding{harm: closed, cause: fmt.Sprintf("PostgreSQL cannot open the database %q: %s. Give this machine "+
		"what is missing%s. If that does not help, restart this node. If the database's files are lost or damaged, "+
		"run `aiondb-ha postgres recopy` once this node is a replica", db.name, plain(err.Error()), locale)}
}

// codeOf returns the code for the cause of a harm.
func codeOf(cause string) string {
	if process.OutOfSpace(cause) {
		return codes.DatabaseDiskFull
	}
	return codes.PostgresDatabaseUnusable
}

// plain shortens a text of the server, which is in the encoding of a database.
func plain(text string) string { return fmt.Sprintf("%.200s", strings.ToValidUTF8(text, "?")) }
