# `make help` lists the targets, and ops/docs/testing.md explains them. Longer recipes are scripts in .ci.

export GO ?= go
# The program and the tests have the same settings, so that they share their compiled packages.
export CGO_ENABLED = 0
# Tests and releases are linked without DWARF, so none is compiled. For a debugger, use a plain `go build`.
# With GOGC, the compiler and the linker collect garbage less often. It does not reach the programs that they make.
SETTINGS = -trimpath -gcflags=all=-dwarf=false '-toolexec=env GOGC=400'
export GOFLAGS := $(SETTINGS) $(filter-out $(SETTINGS),$(shell $(GO) env GOFLAGS))

# Tests leave vet to `make lint`. Those that start processes share the program of `make build`.
TEST    = $(GO) test -vet=off
PROGRAM = PAIRDB_TEST_PROGRAM="$(CURDIR)/coordinator"
PLANTED = ops/test/support/mutant/go.sh test -vet=off
# By default, the race detector makes each test program sleep for a second before it exits. It also checks each
# conversion of a pointer, which SQLite, being translated from C, has in nearly every line.
RACE_TEST = CGO_ENABLED=1 GORACE=atexit_sleep_ms=0 $(TEST) -race -timeout $(or $(RACETIME),30m) \
	-gcflags='modernc.org/...=-dwarf=false -d=checkptr=0'
# With -short, the tests that call tier.Long are left to CI.
QUICK_TIER = -timeout 20m $(if $(LONG),,-short)

SIM       = ./coord/internal/sim
CLUSTER   = ./ops/test/cluster
# The large packages whose quick tests run in virtual time, with the longest first.
VIRTUAL   = $(CLUSTER) ./ops/test/protocols/parity ./ops/test/engine ./coord/engine ./ops/test/operations $(SIM)
FIND_BUGS = $(CLUSTER) ./ops/test/engine $(SIM) ./ops/test/operations ./ops/internal/backup/undo ./backends/pebble \
	./coord/internal/fringe
RACE     ?= ./coord/... ./rpc/... ./backends/pebble ./ops/pairdbtest ./ops/test/clients/goclient \
	./ops/test/support/virtualtime
MODULES   = clients/thirdparty program/console deploy/helm
PARALLEL ?= 3

# What runs before each merge, of the process tests and under the race detector. `.ci/run all` has the rest.
SMOKE = TestLifeOfACluster TestKillsLeaveTransactionsWhole TestMutualTLS TestProductionEndToEnd \
	TestBackupAndRestore TestScenarios
CONCURRENT = ./coord/engine ./coord/internal/cluster ./coord/internal/hotkey ./coord/internal/watch ./coord/workers \
	./backends/pebble ./rpc/storage ./rpc/internal/stream ./rpc/entry ./rpc/limit ./rpc/grpcapi ./rpc/client

.PHONY: build dev image release clean help test test-real test-virtual test-docs test-smoke race-core \
	lint lint-go lint-scripts test-ci test-modules planted race soak test-soak applications redis-suite \
	sim cluster month faults fuzz scale hostile upgrade-test vuln bench bench-postgres many overload \
	proto golden mutants freeze

## Building

build: ## one static binary, ./coordinator
	$(GO) build -buildvcs=true -ldflags=-w -o coordinator .

dev: ## a whole cluster in one process, on your machine
	@echo "Building ./coordinator. The first build takes a few minutes."
	@$(MAKE) --no-print-directory build
	./coordinator -dev

image: build ## the container image; without Docker, set BUILDER=buildah
	$(or $(BUILDER),docker) build $(if $(findstring buildah,$(BUILDER)),--format docker) \
		-f ops/deploy/Dockerfile -t $(or $(IMAGE),pairdb-coordinator:latest) .

release: ## programs for all PLATFORMS, the PACKAGES and checksums, in dist; TAG=vX.Y.Z checks a tag
	.ci/release

clean: ## remove ./coordinator and the cached test results
	rm -f coordinator
	$(GO) clean -testcache

help: ## this list
	@awk -F ':.*## ' '/^## / { print "\n" substr($$0, 4) } /^[a-z].*:.*## / { printf "%-14s %s\n", $$1, $$2 }' Makefile
	@printf '\nThe parts, for make test PART=NAME\n'
	@.ci/part -list

## Before a merge (.ci/run runs all of these)

test: ## the quick tier; PART=NAME runs only the tests of one part (see below); LONG=1 adds the long tests, as CI does
ifdef PART
	@GOGC=200 .ci/part '$(PART)' -vet=off $(QUICK_TIER)
else
	@$(MAKE) --no-print-directory -j 2 test-real test-virtual
endif

test-real: build ## the half of the quick tier that waits in real time, and the small packages
	$(PROGRAM) $(TEST) $(QUICK_TIER) $$($(GO) list ./... | grep -vxF "$$($(GO) list $(VIRTUAL))")

# In virtual time, goroutines mostly take turns. A second processor would spend its time on looking for work.
test-virtual: ## the half that only computes; at a low priority, it uses the time in which other tests wait
	GOGC=200 nice $(TEST) $(QUICK_TIER) -cpu 1 -parallel 1 $(VIRTUAL)

test-docs: build ## the links, tables and examples of the documentation
	$(PROGRAM) $(TEST) -tags ci ./ops/test/repository/docs

test-smoke: build ## a few process tests: kill -9, TLS, Postgres, Redis, a backup, and the three clients
	$(PROGRAM) TESTS='$(SMOKE)' .ci/tier ci -parallel $(PARALLEL)

race-core: ## the quick tier of the packages with most concurrency, with the race detector; needs a C compiler
	$(RACE_TEST) -short $(CONCURRENT)

lint: lint-go lint-scripts ## every static check

lint-go: ## formatting, vet and staticcheck, also for the tests of all tiers and modules
	FIND_BUGS='$(FIND_BUGS)' .ci/lint go

lint-scripts: ## ruff, mypy, Prettier, tsc, ESLint and shellcheck; installs them with micromamba and npm
	.ci/lint scripts

## Everything else that CI checks (.ci/run all)

test-ci: build ## all process tests, outages of stores, and 20 s of faults
	$(PROGRAM) .ci/tier ci -parallel $(PARALLEL)

test-modules: build ## third-party clients, the console and the chart, which have dependencies of their own
	set -e; for module in $(MODULES); do \
		$(PROGRAM) $(GO) -C ops/test/$$module test -vet=off -count=1 -timeout 30m ./...; \
	done

planted: ## show that the simulator and the cluster tests find planted bugs
	$(PLANTED) -run TestPlantedBugs -timeout 30m $(FIND_BUGS)

# The node's tests are ten times as slow here: Pebble then checks its own invariants, and no option turns that off.
race: build ## the tests of the packages RACE, also the long ones, with the race detector
	$(PROGRAM) $(RACE_TEST) $(RACE)

## Before a release

soak: ## the slowest tier, for several hours; can be resumed; `.ci/run soak` also installs what it needs
	.ci/soak

test-soak: build ## the process tests that are too slow for CI
	$(PROGRAM) .ci/tier soak -p 1 -parallel $(PARALLEL)
	$(PROGRAM) $(TEST) -tags soak -count=1 -run TestRotation ./ops/test/repository/docs

applications: build ## real applications on the Redis port; first run `ops/test/clients/thirdparty/install.sh soak`
	cd ops/test/clients/thirdparty && $(PROGRAM) $(TEST) -tags soak -count=1 -v -run Applications

redis-suite: build ## Redis's own tests on the Redis port, after the same installation
	cd ops/test/clients/thirdparty && $(PROGRAM) $(TEST) -tags soak -count=1 -v -timeout 30m -run TestRedisSuite

sim: ## the simulator; SEED=n replays one seed, RUNS=n sets the number of runs (in 500s); can be resumed
	$(TEST) $(SIM) -run 'TestSimulation$$|TestLocks|TestStampedPuts|TestLargeValues|TestGatherings' \
		-v -timeout 0 $(if $(SEED),-sim.seed=$(SEED),-sim.runs=$(or $(RUNS),100000) -sim.results=$(CURDIR)/sim-results.tsv)

cluster: ## the real engine in virtual time with random faults; RUNS=n runs, from SEED=n on; WIDE=1 for 7 to 9 nodes
	$(TEST) $(CLUSTER) -count=1 -timeout 0 -run TestRandomFaults $(if $(WIDE),-v -cluster.only-wide) \
		-cluster.runs=$(or $(RUNS),100) -cluster.seed=$(or $(SEED),1)

month: ## a quiet month in virtual time, in which nothing may grow; DAYS=n, a multiple of 4; a minute for each day
	$(TEST) ./ops/test/engine -run QuietMonth -count=1 -cpu 1 -v -timeout 0 \
		-quiet.days=$(or $(DAYS),28) -quiet.day=24h

faults: build ## real processes under load with random faults; FOR=1m, SEED, FAULTS, RATE, SHAPE, QUICK
	$(PROGRAM) $(TEST) -tags ci ./ops/test/program/faults -count=1 -v -timeout 0 -run 'TestFaults$$' \
		-faults.for=$(or $(FOR),1m) $(SEED:%=-faults.seed=%) $(FAULTS:%=-faults=%) \
		$(RATE:%=-faults.rate=%) $(SHAPE:%=-faults.shape=%) $(if $(QUICK),-faults.quick)

fuzz: ## all fuzz targets, each for FUZZTIME=30s
	.ci/fuzz

scale: build ## topology changes, lost disks, repairs and tombstones at full size; about 5 minutes
	$(PROGRAM) $(TEST) -tags soak ./ops/test/operations/topology -parallel 1 -count=1 -v -timeout 30m \
		-run 'Test(TopologyUnderLoad|ReplacedDiskIsRebuilt|ReplicasConverge|EqualReplicas|TombstonesAreForgotten)' \
		-topology.keys=100000 -repair.keys=1000000

hostile: build ## hostile clients, at full size: a minute against each protocol
	$(PROGRAM) $(TEST) -tags hostile ./ops/test/protocols/hostile -count=1 -v -timeout 30m -hostile.for=1m
	$(TEST) ./rpc/grpcapi -count=1 -v -run 'Test(IdleConnections|SlowReaders|RapidResets|HugeHeaders)' \
		-hostile.connections=10000 -hostile.resets=500000 -hostile.readers=100

upgrade-test: build ## upgrade from the commit FROM under load, and roll back; .ci/upgrade lists more variables
	$(PROGRAM) .ci/upgrade

vuln: ## known vulnerabilities in dependencies; needs the network
	$(GO) run golang.org/x/vuln/cmd/govulncheck@v1.11.0 ./...

## Measuring, on an idle machine

bench: ## CPU time per operation; BENCH="-against PROGRAM" compares with another build, BENCH=-h lists all flags
	$(GO) run ./ops/test/bench $(BENCH)

bench-postgres: ## each feature through each interface, beside Postgres and an older checkout; BENCH=-h lists all
	ops/test/bench/postgres/run.sh $(BENCH)

many: ## what 200 storage nodes cost, compared with 3 nodes; MANY=-h lists all flags
	$(GO) run ./ops/test/bench many $(MANY)

overload: ## ten times the possible load, and a noisy tenant
	$(TEST) -tags overload -run TestOverloadAndFairness -v -timeout 0 ./ops/process

## Rewriting generated files

proto: ## the code for rpc/*pb/*.proto
	cd rpc && $(GO) run github.com/bufbuild/buf/cmd/buf@v1.76.0 generate

golden: ## the expected output of the scenarios, and the pages of Redis commands and metrics; review the diff as code
	$(TEST) $(SIM) -run TestScenarios -rewrite
	$(TEST) ./rpc/redis -run TestPageOfCommands -rewrite
	$(TEST) ./ops/deploy -run TestPageOfMetrics -rewrite

mutants: ## the seeds with which the simulator finds planted bugs; checks more than `make planted`
	$(PLANTED) -v -run 'TestPlantedBugs|TestDirections|TestHistoriesFindBugs' -timeout 1h $(SIM) -sim.record

freeze: build ## the formats of a new release, in testdata/releases; needs Postgres and Redis
	$(PROGRAM) $(TEST) -tags freeze -count=1 -run TestFreeze ./ops/test/operations/formats
