package aiondb

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/aiondb/aiondb-ha/aiondb/internal/mirror"
)

// environment holds the variables of a server by name.
type environment map[string]string

func parseEnvironment(environ []string) environment {
	env := environment{}
	for _, entry := range environ {
		name, value, _ := strings.Cut(entry, "=")
		env[name] = value
	}
	return env
}

// on reads a switch as the server does.
func (e environment) on(name string) bool {
	return strings.EqualFold(e[name], "true") || e[name] == "1"
}

// Variables of the server that the engine reads.
const (
	bootstrapUser     = "AIONDB_BOOTSTRAP_USER"
	bootstrapPassword = "AIONDB_BOOTSTRAP_PASSWORD" //nolint:gosec // the name of a variable
	maxConnections    = "AIONDB_PGWIRE_MAX_CONNECTIONS"
	lockoutsPath      = "AIONDB_SECURITY_AUTH_LOCKOUT_STATE_PATH"
	auditPath         = "AIONDB_SECURITY_AUTH_AUDIT_LOG_PATH"
	tlsPrefix         = "AIONDB_PGWIRE_TLS_"
)

// restriction is a variable of the server that works with the mirror only if it is unset or has one of some values.
type restriction struct {
	name    string
	allowed []string
	reason  string
}

func restrictions() []restriction {
	off := []string{"false", "0", "no", "off"}
	const bypass, partial = "its clients would write around the gate", "the server would skip acknowledged writes"
	const unread, own = "the mirror cannot read such a log", "AionDB's own replication loses data"
	return []restriction{
		{"AIONDB_ENABLE_BOLT_COMPAT", off, bypass},
		{"AIONDB_ENABLE_EXPERIMENTAL_DISTRIBUTED", off, bypass},
		{"AIONDB_SHARDING_ENABLED", off, bypass},
		{"AIONDB_IN_MEMORY", off, "the server would write no log"},
		{"AIONDB_STORAGE_BACKEND", []string{"durable"}, unread},
		{"AIONDB_STORAGE_DURABLE_WAL_COMMIT_POLICY", []string{"always"}, "a write quorum syncs every commit in any case"},
		{"AIONDB_REPLICATION_WAL_COMPRESSION", []string{"none", "off"}, unread},
		{"AIONDB_WAL_LOCAL_HMAC_KEY", nil, unread},
		{"AIONDB_WAL_ARCHIVE_DIR", nil, "every primary would overwrite the segments of the one before it"},
		{"AIONDB_WAL_RESTORE_FROM_ARCHIVE", off, "the server would read segments that the cluster does not have"},
		{"AIONDB_RECOVERY_TARGET_LSN", nil, partial},
		{"AIONDB_RECOVERY_DATABASE_ID", nil, partial},
		{"AIONDB_REPLICATION_ROLE", []string{"standalone"}, own},
		{"AIONDB_REPLICATION_PRIMARY_CONNINFO", nil, own},
		{"AIONDB_REPLICATION_PROMOTE_ON_START", off, own},
		{"AIONDB_CONFIG_STRICT", off, "the server would reject variables that the node sets"},
	}
}

// check reports the variables with which a cluster would not work.
func (e environment) check() error {
	var errs []error
	for _, r := range restrictions() {
		if value := strings.ToLower(strings.TrimSpace(e[r.name])); value != "" && !slices.Contains(r.allowed, value) {
			errs = append(errs, fmt.Errorf("%s: unset it for the engine aiondb: %s", r.name, r.reason))
		}
	}
	if (e[bootstrapUser] == "") != (e[bootstrapPassword] == "") {
		errs = append(errs, fmt.Errorf("set both %s and %s, or neither", bootstrapUser, bootstrapPassword))
	} else if e[bootstrapUser] != "" && !strong(e[bootstrapPassword]) {
		errs = append(errs, fmt.Errorf("%s: AionDB needs at least %d characters, with a lowercase letter, an "+
			"uppercase letter, a digit and a symbol", bootstrapPassword, minPassword))
	}
	return errors.Join(errs...)
}

// minPassword is the length of the shortest password that a server accepts.
const minPassword = 12

func strong(password string) bool {
	symbol := func(r rune) bool { return r > unicode.MaxASCII || !unicode.IsLetter(r) && !unicode.IsDigit(r) }
	lacks := func(class func(rune) bool) bool { return !strings.ContainsFunc(password, class) }
	return len(password) >= minPassword &&
		!slices.ContainsFunc([]func(rune) bool{unicode.IsLower, unicode.IsUpper, unicode.IsDigit, symbol}, lacks)
}

// without returns the variables whose names begin with none of the prefixes.
func (e environment) without(prefixes ...string) environment {
	rest := maps.Clone(e)
	maps.DeleteFunc(rest, func(name, _ string) bool {
		return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
	})
	return rest
}

// statementTimeout returns how long the server lets a statement run; 0 if there is no limit.
func (e environment) statementTimeout() time.Duration {
	ms, _ := strconv.ParseInt(cmp.Or(e["AIONDB_LIMITS_STATEMENT_TIMEOUT_MS"], "30000"), 10, 32) // or no server starts
	return time.Duration(ms) * time.Millisecond
}

// keptIn returns the variables of a server whose lockouts and audit log are in home, whatever its data directory.
func (e environment) keptIn(home string) environment {
	env := maps.Clone(e)
	env[lockoutsPath] = cmp.Or(e[lockoutsPath], filepath.Join(home, lockoutsName))
	env[auditPath] = cmp.Or(e[auditPath], filepath.Join(home, auditName))
	return env
}

// forServer returns the environment of a server that only the node connects to. The server creates the role of login
// if that is missing, unless login is zero.
func (e environment) forServer(dir, addr string, login mirror.Login) []string {
	env := environment{
		"NO_COLOR": "1",
		// The pages that a server writes in the background are of no use: none starts from them.
		"AIONDB_PERSIST_PAGED_STATE_ON_COMMIT": "false",
	}
	maps.Copy(env, e.without("AIONDB_HA_", "AIONDB_OBSERVABILITY_", tlsPrefix, "NOTIFY_SOCKET"))
	for _, r := range restrictions() {
		delete(env, r.name)
	}
	// The node's own session takes no client's connection.
	if limit, err := strconv.ParseUint(cmp.Or(e[maxConnections], "128"), 10, 31); err == nil {
		env[maxConnections] = strconv.FormatUint(limit+1, 10)
	}
	maps.Copy(env, environment{
		"AIONDB_STORAGE_DATA_DIR":                  dir,
		"AIONDB_PGWIRE_LISTEN_ADDR":                addr,
		"AIONDB_STORAGE_DURABLE_WAL_COMMIT_POLICY": "never",      // it writes, and the replicated log syncs
		"AIONDB_REPLICATION_WAL_KEEP_SEGMENTS":     "1000000000", // a client's CHECKPOINT removes nothing
		"AIONDB_STORAGE_MAX_SNAPSHOT_BYTES":        "1099511627776",
		bootstrapUser:                              login.User,
		bootstrapPassword:                          login.Password,
	})
	if login.User == "" {
		env = env.without(bootstrapUser, bootstrapPassword)
	}
	var environ []string
	for name, value := range env {
		environ = append(environ, name+"="+value)
	}
	return environ
}
