# Settings of one aiondb-ha node. Check them with: aiondb-ha serve --check --config FILE
# The systemd unit reads /etc/aiondb-ha/config.json, which may hold YAML like this.

# The position of this machine in the list, from 1. Only this line differs between the machines.
node_id: 1

# The HA addresses of all nodes, in the same order everywhere.
cluster_nodes:
  - 10.0.0.1:7600
  - 10.0.0.2:7600
  - 10.0.0.3:7600

# The same secret on all nodes. Create it once: aiondb-ha token -o /etc/aiondb-ha/secret
auth_token_file: /etc/aiondb-ha/secret

# The directory of this node alone.
data_dir: /var/lib/aiondb-ha

# All other settings are optional. The rest is generated: go test ./internal/settings -update

# instead of the list: HA addresses of some nodes of a running cluster (see aiondb-ha node add)
#join: HOST:PORT,...

# cluster secret, at least 32 bytes (see aiondb-ha token)
#auth_token: TEXT

# next cluster secret: accepted, not yet used
#auth_token_next: TEXT

# file with it; may be missing or empty (default: auth-token-file + .next)
#auth_token_next_file: FILE

# previous cluster secret: still accepted, no longer used
#auth_token_previous: TEXT

# file with it; may be missing or empty (default: auth-token-file + .previous)
#auth_token_previous_file: FILE

# CA that signs the nodes' certificates, PEM; requires the next two
#tls_ca: FILE

# this node's certificate, PEM (see aiondb-ha cert)
#tls_cert: FILE

# private key of that certificate, PEM
#tls_key: FILE

# HA port to listen on, TCP and UDP (default: from the node's address)
#port: PORT

# address to listen on, such as 0.0.0.0 (default: the advertised address)
#bind_addr: HOST[:PORT]

# address at which other nodes reach this one (default: the node's entry in the list)
#advertise_addr: HOST:PORT

# HTTP API and dashboard; other than on loopback, it requires a token and TLS (default: 127.0.0.1, HA
# port + 100)
#api_addr: HOST:PORT

# API tokens that may do everything, separated by blanks
#api_token: TEXT

# file with such tokens, one a line; reloaded when it changes
#api_token_file: FILE

# API tokens that may only read, separated by blanks
#api_read_token: TEXT

# file with such tokens, one a line; reloaded when it changes
#api_read_token_file: FILE

# require a token on loopback too; tokens derived from the cluster secret are always valid (default:
# true if a token is set)
#api_require_token: BOOL

# TLS for the API; without a certificate the node issues one (default: on, except on loopback without
# a certificate)
#api_tls: on|off

# certificate of the API with its chain, PEM; reloaded when it changes
#api_tls_cert: FILE

# private key of that certificate, PEM
#api_tls_key: FILE

# address of this node's database, for replicas and SQL clients (default: HA host, HA port + 200)
#data_addr: HOST:PORT

# address at which others reach this node's database, as behind NAT (default: the data address)
#data_advertise_addr: HOST:PORT

# database of this node: demo, a small key-value store, postgres or aiondb (default: demo)
#engine: NAME

# program of AionDB's server, for the engine aiondb (default: aiondb on the PATH)
#aiondb_bin: PROGRAM

# for a new cluster: data directory of a stopped AionDB server to take over (default:
# AIONDB_STORAGE_DATA_DIR, or the data directory)
#aiondb_adopt: DIR

# growth of AionDB's log between two checkpoints; less makes a failover faster (default: size of the
# database, at least 8 MiB)
#aiondb_checkpoint_bytes: BYTES

# keep no loaded server on a standby: saves its memory, and a failover includes a whole start
# (default: false)
#aiondb_cold_standby: BOOL

# turn the write scheduler off; only for a server whose races are cured, or concurrent inserts lose
# rows (default: false)
#aiondb_unscheduled: BOOL

# directory of PostgreSQL's programs, for the engine postgres (default: what pg_config names, or the
# newest installed version)
#pg_bin: DIR

# user that runs PostgreSQL if this program runs as root (default: postgres)
#pg_user: NAME

# run PostgreSQL without aiondb_guard, even if that is installed or this node has had it (default:
# false)
#pg_without_guard: BOOL

# for a new database: options of initdb, separated by spaces
#pg_initdb_options: OPTIONS

# for a new cluster: data directory of a PostgreSQL server to take over, after it was shut down
#pg_adopt: DIR

# copy PostgreSQL's log, which may have statements, to the node's: for the journal or a pod's output
# (default: false)
#pg_forward_log: BOOL

# vote, but hold no data and never become primary (default: false)
#witness: BOOL

# 0 to 100: the primary hands over to a node with a higher priority when that one is back (default: 0)
#priority: N

# program to run when the role of this node changes; it gets primary, replica or stopped, and the
# epoch
#role_command: PROGRAM

# a set of timeouts: default, fast (120, 40 and 10 ms) for one rack with fast disks, or calm (2400,
# 1000 and 200 ms) for busy machines and slow disks; this or a single one pins the timeouts of a new
# cluster, which otherwise chooses them; later use aiondb-ha timing
#profile: NAME

# time limit of an election; longer than the check timeout (default: 600)
#election_timeout_ms: MS

# how long the leader may be silent; longer than the check interval (default: 250)
#health_check_timeout_ms: MS

# how often a node checks its database (default: 50)
#health_check_interval_ms: MS

# how long open transactions and proxies may delay a switchover or a shutdown; at most 30000 (default:
# 3000)
#drain_timeout_ms: MS

# never promote a node that is further behind the primary (default: 0, no limit)
#max_failover_lag: LSNS

# file of the durable floor (default: fencing.json in the state directory)
#fencing_token_path: FILE

# show the lease to a database in another process; use a file in memory, such as in /run
#lease_file: FILE

# trace, debug, info, warn, error or off (default: info)
#log_level: LEVEL

# text, or json: one object a line (default: text)
#log_format: FORMAT

# false: refuse to serve (default: true)
#enabled: BOOL
