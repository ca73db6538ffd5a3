# Everything here needs Go and nothing else; tools are pinned and come from the
# module proxy.

GO ?= go
export CGO_ENABLED = 0

STATICCHECK = honnef.co/go/tools/cmd/staticcheck@v0.8.2
GOVULNCHECK = golang.org/x/vuln/cmd/govulncheck@v1.9.0
BUF         = github.com/bufbuild/buf/cmd/buf@v1.75.0

FUZZTIME ?= 30s

.PHONY: build release dev test race lint vuln golden proto fuzz sim faults planted mutants overload hostile scale bench many image clean

build: ## one static binary, ./coordinator
	$(GO) build -buildvcs=true -trimpath -o coordinator .

VERSION   ?= $(shell git describe --tags --always --dirty)
PLATFORMS ?= linux/amd64 linux/arm64 darwin/amd64 darwin/arm64 windows/amd64 windows/arm64

release: ## programs for all platforms, with checksums, in dist; a commit and a Go version always give the same bytes
	rm -rf dist
	for platform in $(PLATFORMS); do \
		export GOOS=$${platform%/*} GOARCH=$${platform#*/}; \
		$(GO) build -buildvcs=true -trimpath -ldflags='-s -w' -o dist/coordinator_$(VERSION)_$${GOOS}_$$GOARCH$$($(GO) env GOEXE) . || exit 1; \
	done
	cd dist && $(or $(shell command -v sha256sum),shasum -a 256) coordinator_* > SHA256SUMS

BUILDER ?= docker
IMAGE   ?= pairdb-coordinator:latest

image: build ## the container image; without Docker, set BUILDER=buildah
	$(BUILDER) build $(if $(findstring buildah,$(BUILDER)),--format docker) -f ops/deploy/Dockerfile -t $(IMAGE) .

dev: build ## a whole cluster in one process, on your machine
	./coordinator -dev

test: ## every test
	$(GO) test -timeout 20m ./...

race: ## tests with the race detector, except ops/test/e2e; needs a C compiler
	CGO_ENABLED=1 $(GO) test -race $$($(GO) list ./... | grep -v /ops/test/e2e)

lint: ## formatting, vet, staticcheck, imports
	@unformatted=$$(gofmt -l .); test -z "$$unformatted" || { echo "gofmt: $$unformatted"; exit 1; }
	$(GO) vet ./...
	$(GO) vet -tags overload,mutant ./coord/... ./ops/guard
	$(GO) run $(STATICCHECK) ./...

vuln: ## known vulnerabilities in dependencies; needs the network
	$(GO) run $(GOVULNCHECK) ./...

golden: ## rewrite the expected output of the scenarios; review the diff as code
	$(GO) test ./coord/engine -run TestScenarios -rewrite

proto: ## regenerate the code from rpc/*pb/*.proto
	cd rpc && $(GO) run $(BUF) generate

fuzz: ## all fuzz targets, each for FUZZTIME; FUZZRESULTS=file stores results and continues from them
	$(GO) run ./ops/fuzz -for $(FUZZTIME) $(if $(FUZZRESULTS),-results $(abspath $(FUZZRESULTS)))

sim: ## the simulator; SEED=n replays one seed, RUNS=n sets the number of runs (in 500s); can be resumed
	$(GO) test ./coord/engine -run 'TestSimulation$$' -v -timeout 0 \
		$(if $(SEED),-sim.seed=$(SEED),-sim.runs=$(or $(RUNS),100000) -sim.results=$(CURDIR)/sim-results.tsv)

faults: ## real processes under load with random faults for FOR=1m; SEED=n chooses the sequence, FAULTS=kill,cut,... the kinds
	$(GO) test ./ops/test/e2e -count=1 -v -timeout 0 -run 'TestFaults$$' -faults.for=$(or $(FOR),1m) \
		$(if $(SEED),-faults.seed=$(SEED)) $(if $(FAULTS),-faults=$(FAULTS))

planted: ## show that the simulator finds planted bugs
	$(GO) test -tags mutant -run TestPlantedBugs -timeout 30m ./coord/engine

mutants: ## the same, with more checks; keeps the seeds that find them in testdata
	$(GO) test -tags mutant -v -run 'TestPlantedBugs|TestDirections|TestHistoriesFindBugs' -timeout 1h ./coord/engine -sim.record

overload: ## ten times the possible load, and a noisy tenant; needs an idle machine
	$(GO) test -tags overload -run TestOverloadAndFairness -v -timeout 0 ./ops/guard

hostile: ## hostile clients, at full size
	$(GO) test -count=1 -run 'TestIdleConnections|TestSlowReaders|TestRapidResets|TestHugeHeaders|TestAnswersThatNobodyReads' -v ./rpc/api \
		-hostile.connections=10000 -hostile.resets=500000 -hostile.streams=1000

scale: ## topology changes, lost disks, repairs and tombstones at full size; about 15 minutes
	$(GO) test ./ops/test/e2e -count=1 -v -timeout 30m -topology.keys=100000 -repair.keys=1000000 \
		-run 'TestTopologyUnderLoad|TestReplacedDiskIsRebuilt|TestReplicasConverge|TestEqualReplicas|TestTombstonesAreForgotten'

bench: ## CPU time per operation; BENCH="-against PROGRAM" compares with another build, BENCH=-h lists all flags
	$(GO) run ./ops/test/bench $(BENCH)

many: ## what 200 storage nodes and 10,000 tenants cost, compared with 3 nodes; MANY=-h lists all flags
	$(GO) run ./ops/test/bench many $(MANY)

clean:
	rm -f coordinator
	$(GO) clean -testcache
