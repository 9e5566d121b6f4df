# Needs Go, git and make. `make` alone lists the targets.

GO      ?= go
BIN     := bin/aiondb-ha
VERSION ?= $(shell sed -n 's/^var version = "\(.*\)"/\1/p' cmd/aiondb-ha/main.go)
LDFLAGS := -X main.version=$(VERSION)
TESTFLAGS ?=
IMAGES  ?= 100000
CORES   := $$(nproc 2>/dev/null || getconf _NPROCESSORS_ONLN)

# The published modules below the main one. go.work joins them, and the pattern
# "work" stands for the packages of all; "./..." means the main module alone.
MODULES := jsonlstore logstore

# Modules that are never published and stay outside the workspace, because the
# stores of other projects need an older go-metrics.
NESTED := bench examples/kv
nested  = @for m in $(NESTED); do echo "cd $$m && $(1)"; (cd $$m && GOWORK=off $(1)) || exit 1; done

.DEFAULT_GOAL := help

# Without data for debuggers, the first build takes a tenth less CPU time. BUILDFLAGS= adds that data.
BUILDFLAGS ?= -gcflags=all=-dwarf=false

.PHONY: build
build: ## build the aiondb-ha binary into bin/
	@mkdir -p bin
	CGO_ENABLED=0 $(GO) build -trimpath $(BUILDFLAGS) -ldflags "$(LDFLAGS)" -o $(BIN) ./cmd/aiondb-ha

.PHONY: release
release: ## build the files of a release into dist/: programs, C library, Debian packages, checksums
	@GO="$(GO)" VERSION="$(VERSION)" tools/release dist

.PHONY: image
image: WITH = $(filter-out demo,$(ENGINE))
image: IMAGE = aiondb-ha$(addprefix -,$(WITH))
image: ## build a container image (ENGINE=postgres, or aiondb with AIONDB_BIN; CONTAINER=podman, IMAGEFLAGS)
	@mkdir -p bin/image/root/data && cp deploy/container/Containerfile$(addprefix .,$(WITH)) bin/image/Containerfile
	@[ "$(WITH)" != aiondb ] || cp "$${AIONDB_BIN:?name the program of AionDB}" bin/image/aiondb
	CGO_ENABLED=0 $(GO) build -trimpath -ldflags "-s -w $(LDFLAGS)" -o bin/image/root/aiondb-ha ./cmd/aiondb-ha
	$(or $(CONTAINER),docker) build $(IMAGEFLAGS) -t $(IMAGE):$(VERSION) -t $(IMAGE):latest \
		-f bin/image/Containerfile bin/image

LIB     := bin/libaiondb_ha.so
EXPORTS := -Wl,-soname,libaiondb_ha.so,--version-script=$(CURDIR)/capi/exports.map

.PHONY: lib
lib: ## build the C library and its header into bin/
	@mkdir -p bin
	$(GO) build -trimpath -buildmode=c-shared -ldflags "-s -w $(LDFLAGS) -extldflags=$(EXPORTS)" -o $(LIB) ./capi
	@cp capi/aiondb_ha.h bin/

STRICT   := -std=gnu23 -g -Wall -Wextra -Werror
SANITIZE := $(STRICT) -fsanitize=address,undefined

.PHONY: test-c
test-c: lib ## run the C library in C programs with sanitizers
	cc $(SANITIZE) -Ibin capi/testdata/test.c -o bin/c-test -Lbin -laiondb_ha -Wl,-rpath,$(CURDIR)/bin -pthread
	cc $(SANITIZE) -Ibin examples/c/node.c -o bin/c-example -Lbin -laiondb_ha -Wl,-rpath,$(CURDIR)/bin -pthread
	cc $(STRICT) -Ibin capi/testdata/signals.c -o bin/c-signals -pthread -ldl
	@dir=$$(mktemp -d) port=$$((20000 + $$$$ % 9000)); trap 'rm -rf $$dir' EXIT; \
		bin/c-test $$dir/test $$port && bin/c-example $$dir/example 127.0.0.1:$$port && \
		bin/c-signals $(LIB) $$dir/signals $$port

CARGO   ?= cargo
CRATES  := rust/aiondb-ha rust/aiondb-ha-link rust/aiondb-ha-embed examples/rust-db
export AIONDB_HA_LIBRARY := $(CURDIR)/$(LIB)
export CARGO_TARGET_DIR := $(CURDIR)/bin/cargo

# Linux maps a file that has just been written in large pieces, and counts pages that nobody touches: the same library
# then takes 3 MB more. So the tests of its memory read it from the disk, as a server does after a boot.
UNCACHE = dd of=$(LIB) oflag=nocache conv=notrunc,fdatasync count=0 status=none 2>/dev/null || true

.PHONY: test-rust
test-rust: lib bin/testreport ## test the Rust crates; says so if Rust is not installed
	@command -v $(CARGO) >/dev/null || $(REPORT) skip "the Rust crates" "cargo is not installed"
	@$(UNCACHE)
	@rust/test $(CRATES)

# CI compiles ahead what test-rust and rust-demo need.
.PHONY: compile-rust
compile-rust: build lib
	@rust/test --no-run $(CRATES)
	cd examples/rust-db && $(CARGO) build --quiet --release

TOUR    ?= -kills 20 -stops 10 -cuts 3
TOURDIR ?= $(or $(TMPDIR),/tmp)

.PHONY: rust-demo
rust-demo: build lib ## kill and stop the primary of a Rust database under load, 30 times in all
	cd examples/rust-db && $(CARGO) build --quiet --release
	$(GO) build -o bin/rust-tour ./examples/rust-db/tour
	@TMPDIR=$(TOURDIR) bin/rust-tour -database $(CARGO_TARGET_DIR)/release/rust-db -tool $(BIN) $(TOUR)

# The short one keeps its data in memory, so that a busy disk does not fail the test.
.PHONY: test-rust-demo
test-rust-demo:
	@if command -v $(CARGO) >/dev/null; then $(MAKE) --no-print-directory rust-demo \
			TOUR="-kills 1 -stops 1 -cuts 1" TOURDIR=$(firstword $(wildcard /dev/shm) /tmp); \
		else echo "cargo is not installed: the Rust database is not tested"; fi

.PHONY: rust-limits
rust-limits: lib ## open and close 1,000 nodes in one process, and measure time, memory and threads
	@$(UNCACHE)
	cd rust/aiondb-ha && AIONDB_HA_FULL=1 $(CARGO) test --release --test limits -- --nocapture

.PHONY: test-dashboard
test-dashboard: build ## kill the demo's primary in headless Chromium; needs Node.js 26 and chromium
	@tools/npm-install
	node --test internal/lab/browser/dashboard.test.cjs

.PHONY: demo
demo: build ## start three nodes, kill the primary, and show how another takes over
	@$(BIN) demo

.PHONY: picture
picture: build ## record the demo as docs/demo.svg for the README
	CLICOLOR_FORCE=1 $(BIN) demo --once | $(GO) run ./internal/lab/termsvg > docs/demo.svg.tmp
	mv docs/demo.svg.tmp docs/demo.svg

# Packages whose tests start clusters of real processes. They run alone, because other tests would
# delay heartbeats.
PROCESSES := /internal/lab/e2e$$|/aiondb$$|/aiontest$$
TEST_TIMEOUT := 30m
# Packages whose tests use the clock of testing/synctest. The race detector may crash when two
# goroutines of such a test read timers at once (golang/go issue 78156), so they get one processor.
SYNCTEST := $(GO) list -f '{{.ImportPath}} {{.Imports}} {{.TestImports}} {{.XTestImports}}' work | \
	awk '/testing\/synctest|lab\/replay/ { print $$1 }'
# The flags of go test with which a seed determines such a test; see internal/lab/replay.
REPLAY = $$($(GO) run ./internal/lab/replay/overlay bin/replay)

# REPORT runs go test, and remembers what each run has left out.
RESULTS := $(CURDIR)/bin/test-results.jsonl
REPORT  := GO="$(GO)" "$(CURDIR)/bin/testreport" "$(RESULTS)"

bin/testreport: $(wildcard internal/lab/testreport/*.go)
	$(GO) build -o $@ ./internal/lab/testreport

# With PART=quick a target runs only the tests of make test, and with PART=long all others; see tools/make/long.mk.
PART :=
# PACKAGES="./fsm ./gossip" limits the tests of Go, and RACE= runs them without the race detector.
PACKAGES := work
RACE     := -race
# $(call parts,PART,TARGETS) makes each target even if one fails, and ends with the summary.
parts = failed= began=$$(date +%s); \
	for part in $(2); do $(MAKE) -s $$part PART=$(1) || failed="$$failed $$part"; done; \
	$(REPORT) summary; echo "make $@ took $$(($$(date +%s) - began)) s."
verdict = [ -z "$$failed" ] || { echo "FAILED: make$$failed"; exit 1; }

.PHONY: test test-long left-out
# In GOFLAGS, they also reach the programs that tests build.
test test-long: export GOFLAGS := $(shell $(GO) env GOFLAGS) $(BUILDFLAGS)
test: bin/testreport ## run the quick tests under the race detector (PACKAGES=./fsm chooses)
	@command -v cc >/dev/null || { echo "the race detector needs a C compiler: install gcc or clang" >&2; exit 1; }
	@rm -f "$(RESULTS)"
	@[ -n "$$AIONDB_BIN" ] || $(REPORT) skip "the engine aiondb" "AIONDB_BIN is not set: a stand-in replaced AionDB"
	+@$(call parts,quick,test-go test-processes); \
		echo "make test-long runs the long tests, and those of C and Rust."; $(verdict)

test-long: LIBRARIES = $(if $(filter Linux,$(shell uname)),test-c test-rust test-rust-demo)
test-long: bin/testreport ## run what make test leaves out: long tests, most servers and clusters, C and Rust
	@[ -n "$(LIBRARIES)" ] || $(REPORT) skip "C and Rust" "the C library needs Linux"
	+@$(call parts,long,test-go test-processes test-nested $(LIBRARIES)); $(verdict)

left-out: bin/testreport ## list what the runs since make test have skipped, and why
	@$(REPORT) list

GO_PARTS := test-clock test-race test-repo test-postgres test-processes test-oldest test-models test-nested \
	test-releases
# make vet checks the code once. go test would analyze all dependencies again for each set of flags.
GOTEST    = $(REPORT) test -vet=off -timeout $(TEST_TIMEOUT) $(CHOICE) $(TESTFLAGS)
# $(call test_listed,FLAGS,COMMAND) tests the packages that the command prints, if there are any.
test_listed = packages=$$($(2)); [ -z "$$packages" ] || $(GOTEST) $(RACE) $(1) $$packages

.PHONY: $(GO_PARTS)
$(GO_PARTS): bin/testreport
# Most tests have small heaps, and take a quarter longer with the usual GOGC.
$(GO_PARTS) test-go bin/testreport: export GOGC = 400
# The race detector would make each of a hundred programs sleep for a second at its end.
$(GO_PARTS): export GORACE ?= atexit_sleep_ms=0

test-clock test-race: CHOICE = $(BY_LONG_$(PART))
test-postgres test-processes: CHOICE = $(BY_SAMPLE_$(PART))
# The packages of test-clock and test-race, without the one whose path ends with EXCEPT.
ORDINARY = $(or $(PACKAGES_$(PART)),$(GO) list $(PACKAGES)) | \
	grep -vE '$(PROCESSES)|/postgres$$|/lab/(releases|repo)$$$(EXCEPT:%=|%$$)'

# Many tests wait for timers. In the quick part hardly any servers of PostgreSQL run beside, so more packages do.
AT_ONCE_quick = -p $$(($(CORES) + 2))

test-clock:
	$(call test_listed,$(AT_ONCE_$(PART)) -cpu 1,$(ORDINARY) | grep -xF "$$($(SYNCTEST))")

test-race:
	$(call test_listed,$(AT_ONCE_$(PART)),$(ORDINARY) | grep -vxF "$$($(SYNCTEST))")

# These tests search files in one goroutine. The race detector would only make them three times slower.
test-repo: RACE =
test-repo:
	$(if $(filter long,$(PART)),,$(call test_listed,,$(GO) list $(PACKAGES) | grep '/lab/repo$$'))

test-postgres: POSTGRES = $(GO) list $(PACKAGES) | grep '/postgres$$'
test-postgres:
	$(if $(filter quick,$(PART)),$(call test_listed,-short -run .,$(POSTGRES)))
	$(call test_listed,,$(POSTGRES))

# The tests of PostgreSQL's engine mostly wait for servers, and no heartbeat depends on them. So others run beside.
# The first line compiles. Without it, both sides would compile the same packages at the same time.
.PHONY: test-go
test-go: bin/testreport
	@$(GO) list -export $(RACE) $(PACKAGES) >/dev/null
	@$(MAKE) -s -k test-postgres test-repo & $(MAKE) -s test-clock; clock=$$?; \
		$(MAKE) -s test-race; race=$$?; wait $$! && exit $$((clock + race))

.PHONY: test-searches
test-searches: ## run the model checker, the simulator with replayed seeds, and the crash images of the store
	@$(MAKE) -s -k test-models test-oldest

test-processes:
	$(call test_listed,-p 1,$(GO) list $(PACKAGES) | grep -E '$(PROCESSES)')

# Repeats the tests that an ordinary user had to leave out, unless they have run since.
.PHONY: test-root
test-root: bin/testreport
	$(REPORT) again .ci/skips -vet=off -timeout $(TEST_TIMEOUT) -count=1 $(RACE)

# The race detector skips tests that use one goroutine or take long. The next two targets run them.
# make crash-images opens more images, and make sim-day simulates more failovers.
test-oldest: IMAGES = 20000
test-oldest:
	GOWORK=$(CURDIR)/oldest.work CRASH_IMAGES=$(IMAGES) $(GOTEST) $(MODULES:%=./%/...)

# Replayed tests use one processor, so two processes share those of the simulator. The line before compiles them.
test-models: SIM_HALF = '^Test(Failovers|Mutants|Defences)$$'
test-models:
	$(GOTEST) ./failover/machine
	$(GOTEST) $(REPLAY) -run '^TestSeedDetermines' ./internal/lab/replay ./internal/lab/sim
	$(GOTEST) $(REPLAY) -run $(SIM_HALF) ./internal/lab/sim -sim.failovers=2000 & \
		$(GOTEST) $(REPLAY) -skip $(SIM_HALF) ./internal/lab/sim; failed=$$?; wait $$! && exit $$failed

test-nested:
	@for m in $(NESTED); do (cd $$m && GOWORK=off $(GOTEST) ./...) || exit 1; done

test-releases: ## install from a clone, and run the programs and the data of the releases
	$(GOTEST) -count=1 ./internal/lab/releases

.PHONY: check-results
check-results: bin/testreport ## fail if the runs since make test left out a test, unless .ci/skips allows it
	@$(REPORT) check .ci/skips $$(git ls-files '*.md' '*_test.go')

.PHONY: mutants
mutants: ## remove each safety condition, and see its test fail; SAMPLE=text chooses a few
	$(GO) test -count=1 -timeout 2h -v ./internal/lab/mutants $(TESTFLAGS) -mutate $(SAMPLE:%=-mutate.sample=%)

.PHONY: prove
prove: ## run the long searches for a release, in stages that can be resumed (STAGES="fuzz seeds"); takes five hours
	@GO="$(GO)" tools/prove $(STAGES)

.PHONY: sim-day
sim-day: ## simulate 24 hours of five nodes with mixed faults; takes about ten minutes
	$(GO) test $(REPLAY) -count=1 -timeout 3h -v -run TestDay ./internal/lab/sim $(TESTFLAGS) -sim.day=24h

.PHONY: sim-distance
sim-distance: ## check how a simulated cluster serves in each layout, and in a day of changing links
	$(GO) test $(REPLAY) -count=1 -timeout 3h -v -run '^TestDistance' ./internal/lab/sim $(TESTFLAGS) -sim.distance

SEEDS ?= 10000

.PHONY: sim-operator
sim-operator: ## simulate the mistakes of an operator with 10,000 seeds (SEEDS=n); takes about a quarter of an hour
	$(GO) test -count=1 -v -run TestModelOfCopies ./internal/custody -model.records=3
	$(GO) test $(REPLAY) -count=1 -timeout 3h -v -run '^TestOperator' ./internal/lab/sim $(TESTFLAGS) \
		-sim.operators=$(SEEDS)

.PHONY: sim-pairs
sim-pairs: ## simulate every pair of operations with 20 seeds (ROUNDS=n); takes about ten minutes
	$(GO) test $(REPLAY) -count=1 -timeout 3h -run '^TestPairs' ./internal/lab/sim $(TESTFLAGS) \
		-sim.pairs=$(or $(ROUNDS),20)

# A replayed test uses one processor, so two processes share the seeds. Rarer collections save a tenth of the time.
.PHONY: sim-liveness
sim-liveness: FIRST = 1
sim-liveness: HALF = GOGC=800 bin/sim.test -test.v -test.run '^TestLiveness$$' -sim.liveness=$$((($(SEEDS) + 1) / 2))
sim-liveness: ## demand progress under permanent faults with 10,000 seeds (SEEDS=n FIRST=n); takes about 40 minutes
	$(GO) test $(REPLAY) -c -o bin/sim.test ./internal/lab/sim
	$(HALF) -sim.seed=$(FIRST) & \
		$(HALF) -sim.seed=$$(($(FIRST) + ($(SEEDS) + 1) / 2)); failed=$$?; wait $$! && exit $$failed

.PHONY: attach-test
attach-test: ## test the lease on a plain Raft with 2,000 seeds (FIRST=n), and with 200 faults of real processes
	$(GO) test $(REPLAY) -count=1 -timeout 1h -run '^TestSeeds$$' ./failover/attach -attach.seeds=2000 \
		$(FIRST:%=-attach.seed=%)
	AIONDB_LEADER_FAULTS=200 $(GO) test -count=1 -timeout 1h -v ./examples/ownraft

.PHONY: crash-images
crash-images: ## open the store from 100,000 crash images (IMAGES=n changes the number)
	CRASH_IMAGES=$(IMAGES) $(GO) test -count=1 -timeout 60m -v -run '^TestCrash' ./jsonlstore/...

.PHONY: check
check: format vet lint tidy test test-long test-searches ## run the linters and the tests that every change must pass

.PHONY: format
format: ## fail if a file is not formatted
	@out=$$(gofmt -l $$(git ls-files '*.go')); \
		if [ -n "$$out" ]; then echo "not formatted, run gofmt -w on:"; echo "$$out"; exit 1; fi

.PHONY: vet
vet: ## run go vet on all code and tests; GOOS=darwin checks those for macOS
	$(GO) vet work
	$(call nested,$(GO) vet ./...)

.PHONY: lint
lint: ## check the format, and run golangci-lint, clippy and tsc on code newer than the release 10eab9f
	@tools/lint

.PHONY: tidy
tidy: ## fail if go.mod or go.sum is not tidy
	@for m in . $(MODULES) $(NESTED); do tools/local $(GO) -C $$m mod tidy -diff || \
		{ echo "$$m is not tidy: run make pin"; exit 1; }; done

.PHONY: pin
pin: ## require the current commits of the stores, tidy all modules, and commit that
	@tools/pin $(NESTED)

MINUTES ?= 1
PROFILE ?=
ENGINE ?= demo
LAYOUT ?=
TRIALS  = $(BIN) torture --minutes 60 --target primary --profile "$(PROFILE)"

.PHONY: torture
torture: build ## run real nodes with every kind of fault for MINUTES=1 (ENGINE=postgres or aiondb, LAYOUT=regions)
	@$(BIN) torture --minutes $(MINUTES) --engine $(ENGINE) --layout "$(LAYOUT)" --report bin/torture.html

FAULTS ?= kill switchover terminate
STEPS  ?= 50

.PHONY: failover-times pause-trials
failover-times: build ## measure STEPS=50 of each of FAULTS="kill switchover terminate" on the primary; or pause
	@for fault in $(FAULTS); do $(TRIALS) --faults $$fault --steps $(STEPS) || exit 1; done

pause-trials:
	@$(MAKE) --no-print-directory failover-times FAULTS=pause STEPS=100

.PHONY: flap-test
flap-test: build ## run ten minutes with six busy processes per core (PROFILE=calm); fail if the primary changes
	@$(BIN) torture --faults calm --minutes 10 --profile $(or $(PROFILE),calm) \
		--busy $$((6 * $(CORES)))

PERCENT ?= 100
DISTANCE ?= Layouts|RoundTripsOfFailovers|WritesFollowTheDelay|SecondSite

.PHONY: distance-test
distance-test: ## run SQL servers in each layout without set timeouts, for an hour (PERCENT=10, DISTANCE=Layouts/far)
	AIONDB_E2E_DISTANCE=$(PERCENT) $(GO) test -count=1 -timeout 3h -v -run 'Test$(subst |,|Test,$(DISTANCE))' \
		./internal/lab/e2e

.PHONY: flood
flood: ## open 10,000 hostile connections during writes; fail if the p99 of writes more than doubles
	AIONDB_E2E_FLOOD=1 $(GO) test -count=1 -run 'TestFlood$$' -v ./internal/lab/e2e

KEYS ?= 1000000

.PHONY: backup-times
backup-times: ## save and restore KEYS=1000000 keys, and measure times, memory, and writes meanwhile
	AIONDB_E2E_BACKUP=$(KEYS) $(GO) test -count=1 -timeout 1h -run '^TestBackupAtScale$$' -v ./internal/lab/e2e

.PHONY: balancer-gap
balancer-gap: ## kill 20 primaries behind HAProxy, and measure how long clients cannot write
	AIONDB_E2E_BALANCER=20 $(GO) test -count=1 -v -run '^TestBalancer$$' ./internal/lab/e2e $(TESTFLAGS)

OLD     ?= 6c142d2e

.PHONY: upgrade-test
upgrade-test: bin/testreport ## upgrade a cluster of the last release (OLD=commit) under load, and take it back
	@dir=$$(mktemp -d) && trap 'rm -rf $$dir' EXIT && git archive $(OLD) | tar -x -C $$dir && \
		$(GO) -C $$dir build -trimpath -ldflags "-X main.version=$(OLD)" ./cmd/aiondb-ha && \
		AIONDB_E2E_OLD=$$dir/aiondb-ha $(GOTEST) -count=1 -run '^TestUpgrade(Postgres)?$$' ./internal/lab/e2e

.PHONY: machines-test
machines-test: ## follow docs/start/install.md on Debian under systemd-nspawn, then reboot, update and upgrade
	@GO="$(GO)" tools/machines $(OLD) $(TESTFLAGS)

.PHONY: images-test
images-test: ## build the container images with buildah, and fail over between nodes that run from them
	@tools/images

.PHONY: bench-release
bench-release: ## compare writes, failovers and idle CPU with the last release (OLD=commit); takes four minutes
	@dir=$$(mktemp -d) && trap 'rm -rf $$dir' EXIT && git archive $(OLD) | tar -x -C $$dir && \
		$(GO) -C $$dir build ./cmd/aiondb-ha && \
		AIONDB_E2E_OLD=$$dir/aiondb-ha $(GO) test -run '^$$' -bench AgainstRelease -benchtime 41x ./internal/lab/e2e

.PHONY: slow-tests
slow-tests: bin/testreport ## run the tests with real processes that take more than a few seconds each
	@tests=$$(awk '/^func Test/ {sub(/\(.*/, "", $$2); name = $$2} /^\t+slow\(t\)/ {print name}' \
			internal/lab/e2e/*_test.go | paste -s -d '|' -); \
		AIONDB_E2E_SLOW=1 AIONDB_TEST_PG_FROM=$(wildcard $(PGFROM)) AIONDB_TEST_PG_NEXT=$(wildcard $(call pgbin,18)) \
		$(GOTEST) -count=1 -run "^($$tests)\$$" ./internal/lab/e2e

FUZZTIME ?= 1m

.PHONY: fuzz
fuzz: FUZZ = out=$$(cd $$dir && $(GO) test -run '^$$' -fuzz "^$$target\$$" \
	-fuzztime $(FUZZTIME) -fuzzminimizetime 10x . 2>&1)
fuzz: ## run every fuzz target for a minute (FUZZTIME=10m changes the time)
	@for dir in $$(grep -rl --include='*_test.go' '^func Fuzz' . | xargs -n 1 dirname | sort -u); do \
		targets=$$(cd $$dir && $(GO) test -list '^Fuzz' .) || { echo "$$targets"; exit 1; }; \
		for target in $$(echo "$$targets" | grep '^Fuzz'); do \
			$(FUZZ) || { printf '%-24s %-24s FOUND SOMETHING\n%s\n' "$$dir" "$$target" "$$out"; exit 1; }; \
			printf '%-24s %-24s %s\n' "$$dir" "$$target" "$$(echo "$$out" | grep -o 'execs: [0-9]*' | tail -1)"; \
		done; \
	done

.PHONY: bench bench-full
bench: ## compare the store with raft-wal, raft-boltdb and the release OLD; FULL=1 writes docs/reference/benchmarks.md
	GO=$(GO) tools/bench-store $(OLD) bin/bench-store
ifeq ($(FULL),1)
	bin/bench-store -full -markdown $(BENCHFLAGS) > docs/reference/benchmarks.md.tmp
	mv docs/reference/benchmarks.md.tmp docs/reference/benchmarks.md
else
	bin/bench-store -quick $(BENCHFLAGS)
endif

bench-full:
	@$(MAKE) --no-print-directory bench FULL=1

ETCD    ?= etcd

.PHONY: bench-etcd
bench-etcd: build ## compare reads and writes of small keys with etcd, in clusters of three nodes on this machine
	cd bench && GOWORK=off $(GO) run ./etcd -etcd $(ETCD)

.PHONY: bench-aiondb
bench-aiondb: PEER = $(if $(filter file,$(origin OLD)),,$(OLD))
bench-aiondb: build ## compare a cluster with the lone AIONDB_BIN, or OLD=commit (PARTS=rates,rows,vectors or growth)
	@dir=$$(mktemp -d) && trap 'rm -rf $$dir' EXIT && $(if $(PEER),git archive $(PEER) | tar -x -C $$dir && \
		CGO_ENABLED=0 $(GO) -C $$dir build -trimpath ./cmd/aiondb-ha &&) \
		cd bench && GOWORK=off $(GO) run ./aiondb $(PARTS:%=-parts=%) $(if $(PEER),-old $$dir/aiondb-ha)

.PHONY: aiondb-test
aiondb-test: ## test the engine aiondb on AIONDB_BIN and AIONDB_LINKED_BIN, with 50 kills and 200 seeds (FIRST=n)
	$(GO) test -count=1 -timeout 30m -race ./aiondb/... $(TESTFLAGS)
	$(GO) test -count=1 -timeout 1h -v ./internal/lab/aiontest $(TESTFLAGS) -aiondb.kills=50 -aiondb.seeds=200 \
		$(FIRST:%=-aiondb.seed=%)

WATCHERS ?= 1000

.PHONY: watch-test
watch-test: ## run WATCHERS=1000 watchers through 20 changes of the leader, and measure what they cost writes
	AIONDB_E2E_WATCHERS=$(WATCHERS) $(GO) test -count=1 -timeout 30m -v -run '^TestWatchers$$' ./internal/lab/e2e

.PHONY: bench-code
bench-code: ## run the benchmarks of the packages
	$(GO) test -run '^$$' -bench . -benchmem work

.PHONY: clean
clean: ## remove the built files
	rm -rf bin dist

include $(wildcard tools/make/*.mk)
