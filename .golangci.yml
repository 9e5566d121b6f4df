# Configuration of `make lint`. Put an exception for one line next to the code, as
# //nolint:LINTER // with a reason. The exceptions below are for whole kinds of code.
version: "2"

run:
  timeout: 40m # in CI it gets only the time that tests leave idle
  allow-parallel-runners: true

linters:
  default: standard # errcheck, govet, ineffassign, staticcheck, unused
  enable:
    - gosec
    - bodyclose
    - errorlint
    - nolintlint
    - unconvert
  settings:
    errcheck:
      exclude-functions:
        # Writes to a terminal or to memory.
        - fmt.Fprint
        - fmt.Fprintf
        - fmt.Fprintln
        - (*strings.Builder).WriteString
        # Closing after another failure, or after reading only.
        - (io.Closer).Close
        - (*os.File).Close
        - (net.Conn).Close
        - (net.Listener).Close
        - (net.PacketConn).Close
        - (*github.com/aiondb/aiondb-ha/internal/pgwire.Conn).Close
    gosec:
      excludes:
        - G104 # unchecked errors: errcheck reports them, with the exceptions above
    nolintlint:
      require-explanation: true
      require-specific: true
    staticcheck:
      # Without the checks that concern only style.
      checks: ["all", "-QF*", "-ST1000", "-ST1003", "-ST1005", "-ST1020", "-ST1021", "-ST1022"]
  exclusions:
    rules:
      # Tests run their own programs and files, need reproducible random numbers, and
      # rely on the cleanup at their end.
      - path: _test\.go
        linters: [gosec, errcheck, bodyclose, errorlint, unconvert, nolintlint]
      - path: _test\.go
        text: "SA4000" # tests compare two calls of the same function
      - path: ^(logstore/storetest|internal/lab/(e2e|leak|sim))/
        linters: [gosec, errcheck]

      # The user who starts the program chooses the files. Only these packages receive
      # data from other hosts.
      - path-except: ^(gossip|protocol|internal/(httpapi|transport))/
        text: "G304|G703"
      # The user of the client chooses the node.
      - path: ^(cmd/aiondb-ha|api)/client\.go
        text: "G704"
      # The user names the program: a decoder for log cat, one for changes of the role, or a peer.
      - path: ^(cmd/aiondb-ha/log_entry|internal/daemon/rolecommand|bench/etcd/clusters|bench/postgres/.*)\.go
        text: "G204"
      # These packages run our own binary.
      - path: ^internal/lab/(localcluster|network|torture)/
        text: "G204|G702"
      # Random numbers for delays and reproducible tests, not for secrets.
      - path: ^(api/stream|failover/consensus/detect|internal/lab/(localcluster|torture)/|jsonlstore/vfs/memfs/|bench/)
        text: "G404"

      # Integer conversions (G115) that cannot overflow. Here: lengths and counts that
      # were compared with a limit, and time stamps that return unchanged.
      - path: ^(fsm/(feed|update)|gossip/meta|internal/replog/(record|wire)|protocol/codec)\.go
        text: "G115"
      # Offsets and counts of an open file, which are never negative. Values from the
      # disk are compared with the size of the file, as uint64, before use.
      - path: ^jsonlstore/(index|truncate|internal/(codec/encode|logfile/part(s|index)))\.go
        text: "G115"
      - path: ^migrate/boltstore/(meta|tree)\.go
        text: "G115"
      # Eight bytes are processed as one number, and only the low bits matter.
      - path: ^(fsm/command/canonical|jsonlstore/internal/codec/(base64|compact|text_amd64|textblock|utf8))\.go
        text: "G115"
      # msgpack defines how the bytes of a number are reinterpreted.
      - path: ^jsonlstore/logview/msgpack\.go
        text: "G115"
      # Numbers that were parsed with a limit of 8, 16 or 32 bits or of ten minutes.
      - path: ^(fsm/command/(decode|parser)|internal/settings/(addresses|settings))\.go
        text: "G115"
      # Durations and times after 1970, which are never negative.
      - path: ^(failover/driver_(status|voter)|failover/consensus/freshness|internal/core/timing)\.go
        text: "G115"
      # PostgreSQL defines how the bytes of a number are interpreted, and a timeline has 32 bits.
      - path: ^(internal/pgwire/conn|postgres/internal/(files/account|wal/timeline))\.go
        text: "G115"
      # PostgreSQL's user must pass these directories, and read the torture's settings.
      - path: ^internal/(engines/postgres|install/(backup_setup|node)|lab/torture/pgsettings)\.go
        text: "G301|G302|G306"
      # The user names the directory with PostgreSQL's programs.
      - path: ^postgres/
        text: "G204"
      # Raft ignores this field if RPCHeader.Addr is set, so it can carry other information.
      - path: ^(failover/consensus/(freshness|snapshots|transport)|internal/lab/sim/broken)\.go
        text: "SA1019.*Leader is deprecated"
      # Node IDs, and numbers for display.
      - path: ^internal/lab/(localcluster|torture)/|^internal/replog/primacy\.go
        text: "G115"

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
