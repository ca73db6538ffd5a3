# Everything here needs Go and nothing else; tools are pinned and come from the
# module proxy.

GO ?= go
# Every other setting would compile all dependencies once more.
export CGO_ENABLED = 0
export GOFLAGS := $(filter-out -trimpath,$(shell $(GO) env GOFLAGS)) -trimpath

STATICCHECK = honnef.co/go/tools/cmd/staticcheck@v0.8.2
GOVULNCHECK = golang.org/x/vuln/cmd/govulncheck@v1.9.0
BUF         = github.com/bufbuild/buf/cmd/buf@v1.75.0

# `make lint` runs vet. The tests that start processes share the program of `make build`.
TEST    = $(GO) test -vet=off
PROCESS = PAIRDB_TEST_PROGRAM="$(CURDIR)/coordinator" $(TEST)
PLANTED = GO="$(GO)" ops/test/support/mutant/go.sh test -vet=off
SIM     = ./coord/internal/sim
CLUSTER = ./ops/test/cluster
TXN     = ./ops/test/engine/transactions
DOCS    = ./ops/test/repository/docs
CLIENTS = ./ops/test/clients/thirdparty

.PHONY: build help release dev test test-ci test-soak test-docs applications redis-suite soak race lint vuln freeze golden proto fuzz sim cluster month faults \
	planted mutants overload hostile scale upgrade-test bench many image clean

BUILD = $(GO) build -buildvcs=true

build: ## one static binary, ./coordinator
	$(BUILD) -o coordinator .

help: ## this list
	@awk -F ':.*## ' '/^[a-z][a-z0-9-]*:.*## / { printf "%-13s %s\n", $$1, $$2 }' Makefile

VERSION    = $(shell sed -n 's/^const version = "\(.*\)"/\1/p' ops/process/version.go)
PLATFORMS ?= linux/amd64 linux/arm64 darwin/amd64 darwin/arm64 windows/amd64 windows/arm64
DIST       = dist

# Go is enough for a release without TAG: it leaves out the packages that cannot be built.
PACKAGES ?= wheel npm chart
left_out  = { echo "the package '$(1)' was not built; .github/CONTRIBUTING.md names its tools"; test -z "$(TAG)"; }

# Without an installed Hatchling, pip downloads one.
build_wheel   = $(if $(shell command -v hatchling),hatchling build -t wheel -d,python3 -m pip wheel . --no-deps -w)
package_wheel = (cd rpc/clients/python && $(build_wheel) "$$work") && install -m 644 "$$work"/*.whl "$(DIST)"
# The build runs in a copy, so that no file of an earlier build gets into the package.
package_npm   = (cd rpc/clients/typescript && cp -R README.md *.json src "$$work") && \
	(cd "$$work" && npm ci --include=dev --ignore-scripts --no-audit --no-fund && \
	npm pack --ignore-scripts=false --loglevel=warn) && mv "$$work"/pairdb-$(VERSION).tgz "$(DIST)"
# Helm gives the chart the same file name as npm gives the client.
package_chart = helm package ops/deploy/helm --destination "$$work" && \
	mv "$$work"/pairdb-$(VERSION).tgz "$(DIST)"/pairdb-chart-$(VERSION).tgz

release: ## programs for all PLATFORMS, the wheel, the npm package, the chart and checksums, in dist; TAG=vX.Y.Z checks a tag
	@test -z "$(TAG)" -o "$(TAG)" = v$(VERSION) || { echo "the tag is $(TAG), but this version needs v$(VERSION)"; exit 1; }
	rm -rf "$(DIST)"
	for platform in $(PLATFORMS); do \
		export GOOS=$${platform%/*} GOARCH=$${platform#*/}; \
		$(BUILD) -ldflags='-s -w' -o "$(DIST)"/coordinator_$(VERSION)_$${GOOS}_$$GOARCH$$($(GO) env GOEXE) . || exit 1; \
	done
	work=$$(mktemp -d) && trap 'rm -rf "$$work"' EXIT \
		$(foreach name,$(PACKAGES),&& { $(package_$(name)) || $(call left_out,$(name)); })
	cd "$(DIST)" && $(or $(shell command -v sha256sum),shasum -a 256) * > SHA256SUMS

BUILDER ?= docker
IMAGE   ?= pairdb-coordinator:latest

image: build ## the container image; without Docker, set BUILDER=buildah
	$(BUILDER) build $(if $(findstring buildah,$(BUILDER)),--format docker) -f ops/deploy/Dockerfile -t $(IMAGE) .

dev: ## a whole cluster in one process, on your machine
	@echo "Building ./coordinator. The first build takes a few minutes."
	@$(MAKE) --no-print-directory build
	./coordinator -dev

# ops/docs/testing.md describes the tiers. A file belongs to a higher tier if it starts with
# "//go:build ci || soak" or "//go:build soak". $(call tier,TAG) runs only the tests of
# such files, one package at a time, because most of them start several processes.
tier_files = $(filter-out $(DOCS)/% $(CLIENTS)/%,$(shell grep -rlE --include='*_test.go' '^//go:build $(1)( |$$)' .))
tier_tests = $(shell sed -n 's/^func \(Test[A-Za-z0-9_]*\).t .*/\1/p' $(call tier_files,$(1)) | paste -sd '|' -)
tier       = $(PROCESS) -tags $(1) -p 1 -parallel $(PARALLEL) -timeout 30m -run '^($(call tier_tests,$(1)))$$' \
	$(sort $(dir $(call tier_files,$(1))))
PARALLEL  ?= 3

test: build ## the quick tier: unit, conformance, simulator and cluster tests, and a few process tests
	$(PROCESS) -timeout 20m ./...

test-docs: build ## the links, tables and examples of the documentation
	$(PROCESS) -tags ci $(DOCS)

test-ci: build ## the tests that CI adds: the other process tests, outages of stores, and 20 s of faults
	@$(call tier,ci)

test-soak: build ## the process tests that are too slow for CI
	@$(call tier,soak)

applications: build ## real applications on the Redis port, also the large ones; first run `ops/test/clients/thirdparty/install.sh soak`
	cd $(CLIENTS) && $(PROCESS) -tags soak -count=1 -v -run 'Applications' .

redis-suite: build ## Redis's own tests on the Redis port; first run `ops/test/clients/thirdparty/install.sh soak`
	cd $(CLIENTS) && $(PROCESS) -tags soak -count=1 -v -timeout 30m -run 'TestRedisSuite' .

# Each step that passes leaves a stamp with its seconds, so an interrupted soak continues with the
# next one. The stamps belong to the last commit that changed the program.
PRODUCT = go.mod main.go backends coord ring rpc ops/cli ops/config ops/deploy/systemd ops/internal ops/pairdbtest ops/process \
	':!*_test.go' ':!*/testdata/*' ':!rpc/clients' ':!backends/postgrestest'
STAMPS  = .soak/$(shell git log -1 --format=%h -- $(PRODUCT))
SOAK    = test-soak applications redis-suite sim $(addprefix cluster-,$(shell seq 1 100 500)) month planted fuzz scale hostile \
	$(addprefix faults-,$(shell seq 1 100 600)) separate race

soak: ## the slowest tier, for several hours; can be resumed; `.ci/run soak` also installs what it needs
	@git diff --quiet HEAD -- $(PRODUCT) || { echo "commit the changes of the program first: the stamps belong to a commit"; exit 1; }
	@CI=true $(MAKE) -j1 $(addprefix $(STAMPS)/,$(SOAK))
	@cd $(STAMPS) && awk '{ print FILENAME, $$1, "s"; all += $$1 } END { print "passed, in", int(all / 60), "minutes" }' $(SOAK)

$(STAMPS)/%:
	@mkdir -p $(@D) && date +%s > $@.began
	$(MAKE) $(or $(soak_$(firstword $(subst -, ,$*))),$*)
	@echo $$(($$(date +%s) - $$(cat $@.began))) > $@ && rm $@.began

soak_sim     = sim RUNS=20000
soak_cluster = cluster RUNS=100 SEED=$(lastword $(subst -, ,$*))
soak_faults  = faults FOR=10m FAULTS=all SEED=$(lastword $(subst -, ,$*))
soak_separate = faults FOR=5m FAULTS=all SHAPE=separate
soak_fuzz    = fuzz FUZZSTAMPS=$(STAMPS)/fuzzed
soak_race    = race RACE=./... RACETIME=2h

RACE ?= ./coord/... ./rpc/... ./backends/pebble ./ops/pairdbtest ./ops/test/clients/goclient ./ops/test/support/virtualtime
# The soak needs more time, because the race detector confines the cluster tests to one processor.
RACETIME ?= 30m

race: build ## the quick tests of the packages RACE, with the race detector; needs a C compiler
	CGO_ENABLED=1 $(PROCESS) -race -timeout $(RACETIME) $(RACE)

lint: ## formatting, vet and staticcheck, for the tests of all tiers too
	@unformatted=$$(gofmt -l .); test -z "$$unformatted" || { echo "gofmt: $$unformatted"; exit 1; }
	$(GO) vet -tags soak,overload,hostile,freeze ./...
	git apply --check testdata/planted.patch
	$(GO) vet -tags mutant $(SIM) $(CLUSTER) $(TXN) ./ops/test/operations/recovery
	$(GO) run $(STATICCHECK) -tags soak ./...

vuln: ## known vulnerabilities in dependencies; needs the network
	$(GO) run $(GOVULNCHECK) ./...

freeze: build ## record the formats of a new release in testdata/releases; needs Postgres and Redis
	$(PROCESS) -tags freeze -count=1 -run TestFreeze ./ops/test/operations/formats

golden: ## rewrite the expected output of the scenarios, and the page of Redis commands; review the diff as code
	$(TEST) $(SIM) -run TestScenarios -rewrite
	$(TEST) ./rpc/redis -run TestPageOfCommands -rewrite

proto: ## regenerate the code from rpc/*pb/*.proto
	cd rpc && $(GO) run $(BUF) generate

FUZZTIME ?= 30s
# By default, Go spends up to a minute on shortening each input with new coverage, and tries no others meanwhile.
FUZZFLAGS = -fuzztime $(FUZZTIME) -fuzzminimizetime 50x

fuzz: ## all fuzz targets, each for FUZZTIME; FUZZSTAMPS=directory omits those that passed in an earlier run
	@grep -rEo --include='*_test.go' '^func Fuzz[A-Za-z0-9_]*' . | sed 's|/[^/]*:func | |' | sort | \
	while read -r package target; do \
		$(if $(FUZZSTAMPS),stamp="$(FUZZSTAMPS)/$$package/$$target"; test -d "$$stamp" && continue;) \
		echo "$$package $$target"; \
		$(TEST) $$package -run '^$$' -fuzz "^$$target\$$" $(FUZZFLAGS) </dev/null || exit 1; \
		$(if $(FUZZSTAMPS),mkdir -p "$$stamp";) \
	done

sim: ## the simulator; SEED=n replays one seed, RUNS=n sets the number of runs (in 500s); can be resumed
	$(TEST) $(SIM) -run 'TestSimulation$$|TestLocks' -v -timeout 0 \
		$(if $(SEED),-sim.seed=$(SEED),-sim.runs=$(or $(RUNS),100000) -sim.results=$(CURDIR)/sim-results.tsv)

cluster: ## the real engine in virtual time with random faults; RUNS=n sets the number of runs, SEED=n the first seed
	$(TEST) $(CLUSTER) -count=1 -timeout 0 -run TestRandomFaults -cluster.runs=$(or $(RUNS),100) -cluster.seed=$(or $(SEED),1)

month: ## a quiet month in virtual time, which must not grow in memory, disk or work; DAYS=n, a multiple of 4; minutes of CPU time a day
	$(TEST) ./ops/test/engine/quiet -count=1 -cpu 1 -v -timeout 0 -quiet.days=$(or $(DAYS),28) -quiet.day=24h

faults: build ## real processes under load with random faults for FOR=1m; SEED=n chooses the sequence, FAULTS=kill,cut,... or all the kinds, RATE=n limits the operations per second, SHAPE=separate has separate coordinators and Redis, QUICK=1 fails on operations of more than 2 s
	$(PROCESS) -tags ci ./ops/test/program/faults -count=1 -v -timeout 0 -run 'TestFaults$$' -faults.for=$(or $(FOR),1m) \
		$(if $(QUICK),-faults.quick) $(if $(RATE),-faults.rate=$(RATE)) $(if $(SHAPE),-faults.shape=$(SHAPE)) \
		$(if $(SEED),-faults.seed=$(SEED)) $(if $(FAULTS),-faults=$(FAULTS))

planted: ## show that the simulator and cluster runs find planted bugs
	$(PLANTED) -run TestPlantedBugs -timeout 30m $(SIM) $(CLUSTER) $(TXN) ./ops/test/operations/recovery

mutants: ## the same for the simulator, with more checks; keeps the seeds that find them in testdata
	$(PLANTED) -v -run 'TestPlantedBugs|TestDirections|TestHistoriesFindBugs' -timeout 1h $(SIM) -sim.record

overload: ## ten times the possible load, and a noisy tenant; needs an idle machine
	$(TEST) -tags overload -run TestOverloadAndFairness -v -timeout 0 ./ops/process

hostile: build ## hostile clients, at full size: a minute against each protocol
	$(PROCESS) -tags hostile ./ops/test/protocols/hostile -count=1 -v -timeout 30m -hostile.for=1m
	$(TEST) -count=1 -run 'TestIdleConnections|TestSlowReaders|TestRapidResets|TestHugeHeaders' -v ./rpc/grpcapi \
		-hostile.connections=10000 -hostile.resets=500000 -hostile.readers=100

scale: build ## topology changes, lost disks, repairs and tombstones at full size; about 15 minutes
	$(PROCESS) -tags soak ./ops/test/operations/topology -parallel 1 -count=1 -v -timeout 30m -topology.keys=100000 -repair.keys=1000000 \
		-run 'TestTopologyUnderLoad|TestReplacedDiskIsRebuilt|TestReplicasConverge|TestEqualReplicas|TestTombstonesAreForgotten'

upgrade-test: build ## upgrade a cluster under load from the commit FROM to this tree, roll back, and finish; without FROM, or with NEXT=1, to a made-up successor with a new cluster version; KEYS=n, OPERATIONS=n, SEED=n
	old=$$(mktemp -d) && trap 'rm -rf "$$old"' EXIT && \
	$(if $(FROM),git archive -o "$$old/tree.tar" "$(FROM)" && (cd "$$old" && tar xf tree.tar && $(GO) build -buildvcs=false -o coordinator .) &&) \
	$(PROCESS) -tags soak ./ops/test/operations/upgrade -count=1 -v -timeout 0 -run 'TestUpgrade(OfCombinedProcesses)?$$' $(if $(FROM),-upgrade.old="$$old/coordinator") \
		-upgrade.keys=$(or $(KEYS),1000000) $(if $(NEXT),-upgrade.next) $(if $(OPERATIONS),-upgrade.operations=$(OPERATIONS)) $(if $(SEED),-upgrade.seed=$(SEED))

bench: ## CPU time per operation; BENCH="-against PROGRAM" compares with another build, BENCH=-h lists all flags
	$(GO) run ./ops/test/bench $(BENCH)

many: ## what 200 storage nodes cost, compared with 3 nodes; MANY=-h lists all flags
	$(GO) run ./ops/test/bench many $(MANY)

clean: ## remove ./coordinator and the cached test results
	rm -f coordinator
	$(GO) clean -testcache
