# The tests and measurements of the PostgreSQL engine.

KILLS   ?= 200
WRITERS ?= 4

.PHONY: postgres-test
postgres-test: ## kill, switch over and stop PostgreSQL primaries KILLS=200 times, beside WRITERS=4 clients
	AIONDB_E2E_POSTGRES=$(KILLS) AIONDB_E2E_POSTGRES_WRITERS=$(WRITERS) \
		$(GO) test -count=1 -timeout 5h -v -run '^TestPostgres$$' ./internal/lab/e2e $(TESTFLAGS)

ADOPTIONS ?= 100

.PHONY: postgres-adoptions
postgres-adoptions: ## adopt a PostgreSQL server ADOPTIONS=100 times, with a kill or pause at a random moment
	AIONDB_E2E_ADOPTIONS=$(ADOPTIONS) $(GO) test -count=1 -timeout 3h -v -run '^TestPostgresAdoption$$' ./internal/lab/e2e

PGBINS ?= $(wildcard /usr/lib/postgresql/*/bin)

.PHONY: postgres-versions postgres-short
postgres-versions: bin/testreport ## the same with each directory of programs in PGBINS; PGTESTS=regexp chooses
	@test -n "$(PGBINS)" || { echo "name the directories of PostgreSQL's programs with PGBINS=..." >&2; exit 1; }
	@for bin in $(PGBINS); do $$bin/postgres --version && \
		AIONDB_TEST_PG_BIN=$$bin AIONDB_TEST_PG_FROM=$(wildcard $(PGFROM)) \
		$(GOTEST) -count=1 -run '$(PGTESTS)' ./postgres ./internal/proxy || exit 1; done

# The tests that depend most on the version.
postgres-short: PGTESTS = Failover|Guard|Agrees|LateReplica|ChecksFirst|LogicalSlot|CopiesSlots|OnlyPolls|MajorUpgrade|Differential|Snapshot|LibraryPath
postgres-short: postgres-versions

PGMAJORS ?= 15 16 17 18
# The user postgres must be able to enter it.
PGPREFIX ?= $(if $(filter 0,$(shell id -u)),/opt/aiondb-ha-ci,$(CURDIR)/bin)
pgbin     = $(or $(dir $(wildcard /usr/lib/postgresql/$(1)/bin/postgres)),$(PGPREFIX)/postgresql-$(1)/bin/)
# Major upgrades start from this release. The system's own can be newer than conda-forge's 18, which then cannot restore
# its schema: 15.20 needs a later one than 18.6.
PGFROM   ?= $(PGPREFIX)/postgresql-15.18/bin

$(PGPREFIX)/postgresql-%/bin/postgres:
	@command -v micromamba >/dev/null || \
		{ echo "PostgreSQL $* is not installed: install Debian's package, or micromamba to fetch it" >&2; exit 1; }
	micromamba create -q -y -p $(PGPREFIX)/postgresql-$* -c conda-forge postgresql=$*

.PHONY: postgres-all
postgres-all: $(foreach v,$(PGMAJORS),$(call pgbin,$v)postgres) ## test the engine on 15 to 18; fetches missing ones
	@$(MAKE) --no-print-directory postgres-versions PGBINS="$(^D)"

# Early minor versions of conda-forge. Its 15.2 was built without syncfs, which a node needs on Linux.
PGEARLY ?= 15.13 18.0

.PHONY: postgres-minors
postgres-minors: $(foreach v,$(PGEARLY),$(PGPREFIX)/postgresql-$v/bin/postgres $(call pgbin,$(basename $v))postgres) ## test the guard of one minor version of PostgreSQL on another, in both directions
	@set -- $(^D); while [ $$# -gt 0 ]; do \
		for pair in "$$1 $$2" "$$2 $$1"; do \
			echo "the guard of $$($${pair% *}/postgres -V) in $$($${pair#* }/postgres -V)"; \
			AIONDB_TEST_GUARD_BIN=$${pair% *} AIONDB_TEST_PG_BIN=$${pair#* } \
				$(GO) test -count=1 -run 'Guard|Snapshot' ./postgres ./internal/proxy || exit 1; \
		done; shift 2; \
	done

CONSUMER_FAULTS ?= 20

.PHONY: postgres-consumers
postgres-consumers: $(call pgbin,18)postgres ## run pg_recvlogical and pg_receivewal on PostgreSQL 18 through CONSUMER_FAULTS=20 switchovers and kills
	AIONDB_E2E_CONSUMERS=$(CONSUMER_FAULTS) AIONDB_TEST_PG_BIN=$(<D) \
		$(GO) test -count=1 -timeout 1h -v -run '^TestPostgresConsumers' ./internal/lab/e2e

.PHONY: postgres-regress
postgres-regress: ## run the regression suite in PGSOURCE plain, with the guard, and by proxy; PGBIN=dir of programs
	@test -d "$(PGSOURCE)/src/test/regress" || \
		{ echo "name the unpacked source code of the server's version with PGSOURCE=..." >&2; exit 1; }
	AIONDB_TEST_PG_SOURCE="$(abspath $(PGSOURCE))" AIONDB_TEST_PG_BIN="$(PGBIN)" \
		$(GO) test -count=1 -timeout 1h -v -run '^TestRegressionSuite$$' ./postgres
	AIONDB_TEST_PG_SOURCE="$(abspath $(PGSOURCE))" AIONDB_TEST_PG_BIN="$(PGBIN)" \
		$(GO) test -count=1 -timeout 2h -v -run '^TestDifferential' ./internal/proxy -differential.seeds=1000 $(TESTFLAGS)

GB ?= 5

.PHONY: postgres-large
postgres-large: ## crash PostgreSQL servers with GB=5 of data and no checkpoint; needs eight times that on the disk
	AIONDB_E2E_POSTGRES_GB=$(GB) $(GO) test -count=1 -timeout 1h -v -run '^TestPostgresLongRecovery$$' ./internal/lab/e2e

MAJOR_MB ?= 1000,5000

.PHONY: postgres-major
postgres-major: $(call pgbin,18)postgres $(call pgbin,17)postgres $(PGFROM)/postgres ## upgrade to PostgreSQL 18 with MAJOR_MB=1000,5000 of data, and with a kill at each step
	AIONDB_E2E_SLOW=1 AIONDB_TEST_PG_FROM=$(PGFROM) AIONDB_TEST_PG_NEXT=$(<D) \
		$(GO) test -count=1 -timeout 3h -v -run '^TestMajor' ./internal/lab/e2e -major-mb=$(MAJOR_MB) -major-kills $(TESTFLAGS)
	AIONDB_TEST_PG_BIN=$(call pgbin,17) AIONDB_TEST_PG_NEXT=$(<D) $(GO) test -count=1 -v -run '^TestMajorSlots$$' \
		./internal/lab/e2e -major-kills

LIVES ?= 30
# It must know PostgreSQL 18. That of Debian 12 does not.
PGBACKREST ?= pgbackrest

.PHONY: postgres-life
postgres-life: FIRST = 1
postgres-life: $(call pgbin,18)postgres $(call pgbin,17)postgres ## as root, live LIVES=30 seeded lives of a cluster, and restore their backups (FIRST=n, TOOL=cp or pgbackrest)
	AIONDB_E2E_LIFE="$$(seq $(FIRST) $$(($(FIRST) + $(LIVES) - 1)))" AIONDB_E2E_LIFE_KEEP=$(CURDIR)/bin/_life \
		AIONDB_TEST_PG_BIN=$(call pgbin,17) AIONDB_TEST_PG_NEXT=$(<D) AIONDB_TEST_PGBACKREST=$(PGBACKREST) \
		$(GO) test -count=1 -timeout 10h -v -run '^TestLife$$/./$(TOOL)' ./internal/lab/e2e $(TESTFLAGS)

.PHONY: postgres-incidents
postgres-incidents: $(call pgbin,18)postgres $(PGFROM)/postgres ## as root, check status, alerts and runbook in each incident (INCIDENT=regexp)
	AIONDB_E2E_INCIDENTS=1 AIONDB_TEST_PG_BIN=$(PGFROM) AIONDB_TEST_PG_NEXT=$(<D) \
		$(GO) test -count=1 -timeout 1h -v -run '^TestIncidents$$/($(INCIDENT))' ./internal/lab/e2e $(TESTFLAGS)

.PHONY: bench-postgres
bench-postgres: build ## measure with pgbench what a node costs PostgreSQL; BENCHFLAGS=-proxy: what the proxy costs
	cd bench && GOWORK=off $(GO) run ./postgres $(BENCHFLAGS)

.PHONY: bench-postgres-release
bench-postgres-release: build ## compare failover, switchover and pgbench with the last release (OLD=commit)
	@dir=$$(mktemp -d) && trap 'rm -rf $$dir' EXIT && git archive $(OLD) | tar -x -C $$dir && \
		CGO_ENABLED=0 $(GO) -C $$dir build ./cmd/aiondb-ha && \
		GOWORK=off $(GO) -C bench run ./postgres -release $$dir/aiondb-ha -rounds 21 -length 1s $(BENCHFLAGS)

SWITCHOVERS ?= 50
CRASHES     ?= 20

.PHONY: postgres-proxy
postgres-proxy: ## run four pools and pgbench through the proxy, with SWITCHOVERS=50, and CRASHES=20 kills and freezes
	$(GO) test -count=1 -timeout 1h -v -run '^TestProxy$$' ./internal/lab/e2e \
		-proxy-switchovers $(SWITCHOVERS) -proxy-crashes $(CRASHES) $(TESTFLAGS)

.PHONY: postgres-reads
postgres-reads: ## read through the proxy in 20 switchovers and a rolling restart, and 100,000 times after a write
	$(GO) test -count=1 -timeout 1h -v -run '^TestProxyReads' ./internal/lab/e2e \
		-proxy-switchovers 20 -proxy-reads 100000 $(TESTFLAGS)
