package settings

import (
	"slices"
	"strings"
	"time"

	ha "github.com/aiondb/aiondb-ha"
)

// EnvPrefix is the prefix of every variable.
const EnvPrefix = "AIONDB_HA_"

// Option declares one setting. Its flag, variable, key, help and row in docs/reference/settings.md
// follow from it.
type Option struct {
	Name string // as a flag, without dashes: node-id
	// Value is the placeholder in the help. FILE, DIR, PATH and PROGRAM make the setting a path,
	// and BOOL a flag that needs no value.
	Value   string
	Default string // for help; "" if there is none
	Help    string // one line
	// Field is where Settings has the value, such as Node.DataDir. Its type decides how the text
	// is read. It is "" for a setting that is read together with others.
	Field    string
	Min, Max uint64            // of a number, or of milliseconds; Max 0: no limit
	Synonyms map[string]string // not nil: the value is a word in any letter case
	Aliases  []string          // other keys in a config file
	Engine   Engine            // the only one that has this setting
	Secret   bool              // rejected as a flag
	Live     bool              // a running node uses a new value, at the latest on SIGHUP
}

const maxMillis = uint64(ha.MaxElectionTimeout / time.Millisecond)

func (o Option) isPath() bool {
	return slices.Contains([]string{"FILE", "DIR", "PATH", "PROGRAM"}, o.Value)
}

// IsSwitch reports whether the flag may stand without a value.
func (o Option) IsSwitch() bool { return o.Value == "BOOL" }

// option returns the setting with a name, or that of the config file.
func option(name string) Option {
	for _, o := range Options() {
		if o.Name == name {
			return o
		}
	}
	return Config()
}

// Config returns the option that names the config file. It cannot be set in that file.
func Config() Option {
	return Option{Name: configOption, Value: "FILE", Help: "file with settings, YAML or JSON"}
}

// Env returns the name of the option's variable.
func (o Option) Env() string {
	return EnvPrefix + strings.ToUpper(strings.ReplaceAll(o.Name, "-", "_"))
}

// FileKey returns the option's name in a config file.
func (o Option) FileKey() string { return strings.ReplaceAll(o.Name, "-", "_") }

// Options returns all settings, in the order in which help shows them. The caller must not modify them.
func Options() []Option { return slices.Clip(allOptions) }

// allOptions is built once, because a node reads its settings again every second.
var allOptions = optionTable()

func optionTable() []Option {
	return []Option{
		{Name: "node-id", Value: "N", Field: "Node.NodeID", Min: 1, Aliases: []string{"id"},
			Help: "this node's position in the list of nodes, counted from 1"},
		{Name: "cluster-nodes", Value: "HOST:PORT,...", Field: "Node.Nodes", Aliases: []string{"nodes"},
			Help: "HA addresses of all nodes, the same list on every node"},
		{Name: "join", Value: "HOST:PORT,...", Field: "Node.Join",
			Help: "instead of the list: HA addresses of some nodes of a running cluster (see aiondb-ha node add)"},
		{Name: "auth-token", Value: "TEXT", Secret: true, Live: true,
			Help: "cluster secret, at least 32 bytes (see aiondb-ha token)"},
		{Name: "auth-token-file", Value: "FILE", Live: true, Aliases: []string{"secret_file"},
			Help: "file with the cluster secret"},
		{Name: "auth-token-next", Value: "TEXT", Secret: true, Live: true,
			Help: "next cluster secret: accepted, not yet used"},
		{Name: "auth-token-next-file", Value: "FILE", Default: "auth-token-file + .next", Live: true,
			Help: "file with it; may be missing or empty"},
		{Name: "auth-token-previous", Value: "TEXT", Secret: true, Live: true,
			Help: "previous cluster secret: still accepted, no longer used"},
		{Name: "auth-token-previous-file", Value: "FILE", Default: "auth-token-file + .previous", Live: true,
			Help: "file with it; may be missing or empty"},
		{Name: "tls-ca", Value: "FILE", Live: true,
			Help: "CA that signs the nodes' certificates, PEM; requires the next two"},
		{Name: "tls-cert", Value: "FILE", Live: true,
			Help: "this node's certificate, PEM (see aiondb-ha cert)"},
		{Name: "tls-key", Value: "FILE", Live: true,
			Help: "private key of that certificate, PEM"},
		{Name: "data-dir", Value: "DIR", Field: "Node.DataDir", Aliases: []string{"data_directory"},
			Help: "directory of all data; the HA state is in ha/node-N"},
		{Name: "port", Value: "PORT", Default: "from the node's address",
			Min: 1, Max: 65535, Aliases: []string{"ha_port"},
			Help: "HA port to listen on, TCP and UDP"},
		{Name: "bind-addr", Value: "HOST[:PORT]", Default: "the advertised address", Aliases: []string{"bind_address"},
			Help: "address to listen on, such as 0.0.0.0"},
		{Name: "advertise-addr", Value: "HOST:PORT", Default: "the node's entry in the list",
			Aliases: []string{"advertise_address"},
			Help:    "address at which other nodes reach this one"},
		{Name: "api-addr", Value: "HOST:PORT", Default: "127.0.0.1, HA port + 100", Aliases: []string{"api_address"},
			Help: "HTTP API and dashboard; other than on loopback, it requires a token and TLS"},
		{Name: "api-token", Value: "TEXT", Secret: true, Live: true,
			Help: "API tokens that may do everything, separated by blanks"},
		{Name: "api-token-file", Value: "FILE", Live: true,
			Help: "file with such tokens, one a line; reloaded when it changes"},
		{Name: "api-read-token", Value: "TEXT", Secret: true, Live: true,
			Help: "API tokens that may only read, separated by blanks"},
		{Name: "api-read-token-file", Value: "FILE", Live: true,
			Help: "file with such tokens, one a line; reloaded when it changes"},
		{Name: "api-require-token", Value: "BOOL", Default: "true if a token is set", Live: true,
			Help: "require a token on loopback too; tokens derived from the cluster secret are always valid"},
		{Name: "api-tls", Value: "on|off", Default: "on, except on loopback without a certificate",
			Help: "TLS for the API; without a certificate the node issues one"},
		{Name: "api-tls-cert", Value: "FILE", Help: "certificate of the API with its chain, PEM; reloaded when it changes"},
		{Name: "api-tls-key", Value: "FILE", Help: "private key of that certificate, PEM"},
		{Name: "data-addr", Value: "HOST:PORT", Default: "HA host, HA port + 200", Aliases: []string{"data_address"},
			Help: "address of this node's database, for replicas and SQL clients"},
		{Name: "data-advertise-addr", Value: "HOST:PORT", Default: "the data address", Field: "Node.DatabaseAddr",
			Aliases: []string{"data_advertise_address", "advertise_data_addr"},
			Help:    "address at which others reach this node's database, as behind NAT"},
		{Name: "engine", Value: "NAME", Default: "demo",
			Synonyms: map[string]string{"postgresql": "postgres", "pg": "postgres", "pgsql": "postgres"},
			Help:     "database of this node: demo, a small key-value store, postgres or aiondb"},
		{Name: "aiondb-bin", Value: "PROGRAM", Default: "aiondb on the PATH", Field: "AionDBBin", Engine: EngineAionDB,
			Help: "program of AionDB's server, for the engine aiondb"},
		{Name: "aiondb-adopt", Value: "DIR", Default: "AIONDB_STORAGE_DATA_DIR, or the data directory",
			Field: "AionDBAdopt", Engine: EngineAionDB,
			Help: "for a new cluster: data directory of a stopped AionDB server to take over"},
		{Name: "aiondb-checkpoint-bytes", Value: "BYTES", Default: "size of the database, at least 8 MiB",
			Field: "AionDBCheckpointBytes", Engine: EngineAionDB, Min: 4 << 10, Max: 1 << 30,
			Help: "growth of AionDB's log between two checkpoints; less makes a failover faster"},
		{Name: "aiondb-cold-standby", Value: "BOOL", Default: "false", Field: "AionDBColdStandby", Engine: EngineAionDB,
			Help: "keep no loaded server on a standby: saves its memory, and a failover includes a whole start"},
		{Name: "aiondb-unscheduled", Value: "BOOL", Default: "false", Field: "AionDBUnscheduled", Engine: EngineAionDB,
			Help: "turn the write scheduler off; only for a server whose races are cured, or concurrent inserts lose rows"},
		{Name: "pg-bin", Value: "DIR", Default: "what pg_config names, or the newest installed version",
			Field: "PGBin", Engine: EnginePostgres,
			Help: "directory of PostgreSQL's programs, for the engine postgres"},
		{Name: "pg-user", Value: "NAME", Default: "postgres", Field: "PGUser", Engine: EnginePostgres,
			Help: "user that runs PostgreSQL if this program runs as root"},
		{Name: "pg-without-guard", Value: "BOOL", Default: "false", Field: "PGWithoutGuard", Engine: EnginePostgres,
			Help: "run PostgreSQL without aiondb_guard, even if that is installed or this node has had it"},
		{Name: "pg-initdb-options", Value: "OPTIONS", Field: "PGInitdbOptions", Engine: EnginePostgres,
			Help: "for a new database: options of initdb, separated by spaces"},
		{Name: "pg-adopt", Value: "DIR", Field: "PGAdopt", Engine: EnginePostgres,
			Help: "for a new cluster: data directory of a PostgreSQL server to take over, after it was shut down"},
		{Name: "pg-forward-log", Value: "BOOL", Default: "false", Field: "PGForwardLog", Engine: EnginePostgres,
			Help: "copy PostgreSQL's log, which may have statements, to the node's: for the journal or a pod's output"},
		{Name: "witness", Value: "BOOL", Default: "false", Field: "Node.Witness",
			Help: "vote, but hold no data and never become primary"},
		{Name: "priority", Value: "N", Default: "0", Field: "Node.Priority", Max: ha.MaxPriority,
			Help: "0 to 100: the primary hands over to a node with a higher priority when that one is back"},
		{Name: "role-command", Value: "PROGRAM",
			Help: "program to run when the role of this node changes; it gets primary, replica or stopped, and the epoch"},
		{Name: "profile", Value: "NAME", Field: "Node.Profile",
			Synonyms: map[string]string{"normal": "default", "standard": "default"},
			Help: "a set of timeouts: default, fast (120, 40 and 10 ms) for one rack with fast disks, or " +
				"calm (2400, 1000 and 200 ms) for busy machines and slow disks; " +
				"this or a single one pins the timeouts of a new cluster, which otherwise chooses them; " +
				"later use aiondb-ha timing"},
		{Name: "election-timeout-ms", Value: "MS", Default: "600",
			Field: "Node.ElectionTimeout", Min: 1, Max: maxMillis,
			Help: "time limit of an election; longer than the check timeout"},
		{Name: "health-check-timeout-ms", Value: "MS", Default: "250",
			Field: "Node.HealthCheckTimeout", Min: 1, Max: maxMillis,
			Help: "how long the leader may be silent; longer than the check interval"},
		{Name: "health-check-interval-ms", Value: "MS", Default: "50",
			Field: "Node.HealthCheckInterval", Min: 1, Max: maxMillis,
			Help: "how often a node checks its database"},
		{Name: "drain-timeout-ms", Value: "MS", Default: "3000",
			Field: "Node.DrainTimeout", Min: 1, Max: maxMillis,
			Help: "how long open transactions and proxies may delay a switchover or a shutdown; at most 30000"},
		{Name: "max-failover-lag", Value: "LSNS", Default: "0, no limit", Field: "Node.MaxFailoverLag",
			Help: "never promote a node that is further behind the primary"},
		{Name: "fencing-token-path", Value: "FILE", Default: "fencing.json in the state directory",
			Field: "Node.FencingTokenPath",
			Help:  "file of the durable floor"},
		{Name: "lease-file", Value: "FILE", Field: "Node.LeaseFile",
			Help: "show the lease to a database in another process; use a file in memory, such as in /run"},
		{Name: "log-level", Value: "LEVEL", Default: "info", Live: true,
			Synonyms: map[string]string{"warning": "warn", "err": "error", "none": "off", "information": "info"},
			Help:     "trace, debug, info, warn, error or off"},
		{Name: "log-format", Value: "FORMAT", Default: "text",
			Synonyms: map[string]string{"plain": "text", "console": "text", "jsonl": "json"},
			Help:     "text, or json: one object a line"},
		{Name: "enabled", Value: "BOOL", Default: "true", Help: "false: refuse to serve"},
	}
}
