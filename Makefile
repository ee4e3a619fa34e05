# make            builds bin/dht
# make run        starts a cluster of three on this machine and prints curl lines to try
# make dist       binaries, deb and rpm, the clients' packages, the Helm chart and checksums in dist/, for a release: PLATFORMS=…
# make manifest   generates deploy/kubernetes.yaml from the Helm chart
# make lint       gofmt, vet, staticcheck, go mod tidy, apidiff, a build for Windows; mypy, flake8, tsc and oxlint if they are installed
# make test       all tests in their short form; what a change needs to pass first
# make test-long  what make test leaves out: long tests and long forms, the race detector, some fuzzing
# make test-all   both
# make fuzz       feeds anything to each parser of what comes from outside: FUZZ=…, how many inputs for each
# make sim        long random histories, and a crash at every step, in simulated time: SEED=… HISTORIES=… SIM=…
# make chaos      kills, freezes and cuts real nodes under traffic, and checks the history: SEED=… TIME=…
# make bench      measures clusters on this machine: go run ./tests/bench -h lists its flags
# make bench-peers   the same beside etcd, NATS and Redis, which it installs first (Redis: Debian, as root)
# make bench-size    nodes with far more data than memory, and an operator's run; it needs 55 GB in TMPDIR: FLAGS=… (-h lists them)

GO ?= go

SEED ?= 0
HISTORIES ?= 100000
SIM ?= 24h
TIME ?= 10m
FUZZ ?= 2000000x
PLATFORMS ?= linux/amd64 linux/arm64 darwin/amd64 darwin/arm64 windows/amd64
NFPM = github.com/goreleaser/nfpm/v2/cmd/nfpm@v2.46.3
LAST_RELEASE = $(shell tail -n 1 tests/testdata/releases.txt | cut -d " " -f 1)
CHAOS_REPORT ?= $(CURDIR)/bin/chaos.jsonl

# All is built in one way, so that it is compiled once: the program, its tests, and what make dist makes.
# Without C, all memory of the store on disk belongs to Go, which keeps to the limit of the process.
# C's allocator keeps hundreds of MiB.
# The tag has Pebble take zstd, which we do not use, in Go. Without paths in it, the same commit gives the same bytes anywhere.
export CGO_ENABLED = 0
export GOFLAGS := $(shell $(GO) env GOFLAGS) -tags=pebblegozstd -trimpath

# The tests of whole nodes run this binary. They build their own without it.
export DHTTEST_BINARY = $(CURDIR)/bin/dht

.PHONY: build run dist manifest lint test test-all test-long long-processes long-nodes long-parts race-host race-parts race-nodes fuzz sim chaos bench bench-peers bench-size
build: bin/dht

bin/dht: go.mod go.sum $(shell find cmd fsm httpapi partition transport -type f -not -name '*_test.go')
	@echo "build bin/dht (the first time this takes some minutes)"
	@$(GO) build -o $@ ./cmd/dht

run: build
	@sh tests/local/cluster.sh bin/dht

# The same commit gives the same bytes. Go notes version and commit in each binary, from the tags of the git checkout.
dist:
	@[ -d .git ] || { echo "make dist needs a git clone, no worktree and no archive: Go finds the version there"; exit 1; }
	@rm -rf dist && mkdir dist
	@$(GO) run ./cmd/dht manual >dist/dht.1 && gzip -9n dist/dht.1
	@set -e; export SOURCE_DATE_EPOCH=$$(git log -1 --format=%ct) MAINTAINER="$$(git log -1 --format='%an <%ae>')"; for platform in $(PLATFORMS); do \
		os=$${platform%/*}; export ARCH=$${platform#*/}; binary=dist/dht-$$os-$$ARCH$$(GOOS=$$os $(GO) env GOEXE); \
		echo "build $$binary"; \
		GOOS=$$os GOARCH=$$ARCH $(GO) build -buildvcs=true -ldflags='-s -w' -o $$binary ./cmd/dht; \
		export VERSION=$$($(GO) version -m $$binary | awk '$$1 == "mod" {print $$3}'); \
		[ $$os = linux ] || continue; \
		for format in deb rpm; do $(GO) run $(NFPM) package --config deploy/nfpm.yaml --packager $$format --target dist; done; \
	done; \
	sh deploy/package-clients.sh "$$VERSION" dist; \
	sh deploy/package-chart.sh "$$VERSION" dist
	@cd dist && sha256sum * >SHA256SUMS

# The comment at the top of the manifest stays. Versions of Helm differ in blank lines.
manifest:
	@header=$$(sed '/^---$$/,$$d' deploy/kubernetes.yaml) && objects=$$(helm template dht deploy/helm) && \
		printf '%s\n' "$$header" "$$objects" | grep -Ev '^(# Source: .*)?$$' >deploy/kubernetes.yaml

lint:
	@test -z "$$(gofmt -l .)" || { gofmt -l .; echo "gofmt: run 'gofmt -w .' on the files above"; exit 1; }
	$(GO) vet ./...
	$(GO) tool staticcheck ./...
	GOOS=windows $(GO) build -o /dev/null ./cmd/dht
	$(GO) mod tidy -diff
	cd tests/apidiff && $(GO) mod tidy -diff && $(GO) vet . && $(GO) test .
	$(GO) -C tests/apidiff run . $(LAST_RELEASE)
	@$(call check,mypy,--strict --python-version 3.9 httpapi/client/python/dht.py docs/examples/from_redis.py tests/testdata/packages/app.py)
	@$(call check,mypy,--strict --no-site-packages --ignore-missing-imports --allow-subclassing-any setup.py)
	@$(call check,flake8,--max-line-length 110 setup.py httpapi/client/python docs/examples tests/testdata)
	@$(call check,tsc,$(CHECK_JS) httpapi/client/javascript/dht.js)
	@$(call check,tsc,$(CHECK_JS) $(addprefix httpapi/ui/,chart.js folders.js metadata.js))
	@$(call check,tsc,--noEmit --project tests/testdata/packages)
	@$(call check,oxlint,--deny-warnings tests/testdata)

# check runs a tool for Python or JavaScript. Only CI insists on it.
check = if command -v $(1) >/dev/null || [ -n "$$CI" ]; then echo "$(1) $(2)"; $(1) $(2); else echo "$(1) is not installed, so it checks nothing"; fi
CHECK_JS = --strict --noUnusedLocals --checkJs --noEmit --target es2022 --lib es2022,dom

# These tests leave out rules of the replication protocol. Only programs with this build tag can do that.
FAILPOINTS = -tags=pebblegozstd,failpoints -run 'BrokenRules|PlantedFaults' -vet=off

# The compiler, the linker and the tests collect garbage less often, which saves CPU. The harness keeps this from the nodes.
test test-long: export GOGC = 300

# The tests of whole nodes come first, since they take longest. They wait more than they work, so four packages run at once.
test: build
	@echo "run the short tests of all packages (some minutes)"
	@$(GO) test -short -vet=off -timeout 30m -skip '^TestLong' -p 4 ./tests/... ./...
	@$(GO) test $(FAILPOINTS) ./partition/replica

test-all: test
	@$(MAKE) --no-print-directory test-long

# Three jobs run at a time, the longest first, so that no core is idle at the end. Beside the real processes run two jobs in
# simulated time, which a busy machine cannot disturb.
test-long: build
	@echo "run the long tests, the short ones under the race detector, and fuzz"
	@$(MAKE) --no-print-directory -j 3 long-processes race-host long-nodes race-nodes long-parts race-parts fuzz \
		FUZZ=2000x GUIDANCE='-gcflags=pipelinedht/...=-d=libfuzzer'

# longer runs those tests in some directories that make test has not run in full, with some flags.
longer = selection=$$($(GO) run ./tests/longer $(1)) && $(GO) test -vet=off -parallel 4 -timeout 30m $(2) $$selection
directories = $(shell $(GO) list -f '{{.Dir}}' $(1))

long-processes: build
	@$(call longer,$(call directories,./tests/...),-p 2)

# In simulated time a second processor adds more CPU time than speed. make test and make sim run these tests with all processors.
long-nodes:
	@$(call longer,./cmd/internal/node,-cpu 1)
	@$(GO) test $(FAILPOINTS) -cpu 1 ./cmd/internal/node

long-parts:
	@$(call longer,$(filter-out $(call directories,./tests/... ./cmd/internal/node),$(call directories,./...)),-p 1)

# The race detector of Go 1.26 breaks off in simulated time if the test has more than one processor (golang/go#78156). It makes tests
# ten times as slow. So packages without goroutines do without it, such as the replication protocol and the store, and of the tests of whole
# nodes it sees those where most goes on at once. It needs C. It multiplies the memory too, so garbage is collected as usual.
RACE = GOGC=100 CGO_ENABLED=1 $(GO) test -race -cpu 1 -parallel 4 -timeout 30m -short -vet=off -skip '^TestLong'
race-host:
	@$(RACE) ./partition/host

race-parts:
	@$(RACE) ./transport ./httpapi ./fsm/... ./cmd/dht ./httpapi/client ./partition/storage/memory ./partition/router ./partition/kv

race-nodes:
	@$(RACE) -run 'AtRandom|SecretRotation|Recovered|SecondCluster|Disk' ./cmd/internal/node

# FUZZ is a number of inputs: Go 1.26 sometimes calls it a failure when a time is over (golang/go#75804). By default Go also takes
# up to a minute to make an input shorter that has found something new.
# GUIDANCE says whose coverage guides the fuzzer. That of all packages means compiling the dependencies once more.
GUIDANCE = -fuzz .
fuzz:
	@set -e; program=$(CURDIR)/bin/fuzz.test; cache=$$($(GO) env GOCACHE)/fuzz/pipelinedht; \
	for package in $$(grep -rl --include='*_test.go' '^func Fuzz' . | sed 's,^\./,,; s,/[^/]*$$,,' | sort -u); do \
		$(GO) test -c -vet=off $(GUIDANCE) -o $$program ./$$package; \
		for name in $$($$program -test.list '^Fuzz'); do \
			echo "fuzz $$name of $$package, $(FUZZ)"; \
			(cd $$package && $$program -test.run '^$$' -test.fuzz "^$$name$$" -test.fuzztime $(FUZZ) -test.fuzzminimizetime 1x \
				-test.fuzzcachedir $$cache/$$package); \
		done; \
	done

# First the replication protocol alone; then whole nodes with six clients and all faults; then joins, leaves, failovers and stops
# with a crash at each of their steps, of which the tests try some. At last, more rounds of nodes that change clusters or restart.
sim:
	$(GO) test -run EveryHistory -timeout 0 -v ./partition/replica -seed $(SEED) -histories $(HISTORIES)
	$(GO) test -count=1 -run AtRandom -timeout 0 -v ./cmd/internal/node -seed $(SEED) -sim $(SIM) -pause 4s
	$(GO) test -count=1 -run AnyStep -timeout 0 ./cmd/internal/node -every-step
	$(GO) test -count=16 -run 'RandomAdmin|BootstrappedWhileCutOff|KilledNodesComeBack|WhileNodesRestartEmpty' -timeout 0 ./cmd/internal/node

chaos: build
	$(GO) test -count=1 -run TestChaos -timeout 0 -v ./tests/chaos -seed $(SEED) -chaos.sizes -chaos.time $(TIME) -chaos.report $(CHAOS_REPORT)

bench: build
	$(GO) run ./tests/bench

bench-peers: build
	sh tests/bench/install-peers.sh
	PATH="$(CURDIR)/bin:$$PATH" $(GO) run ./tests/bench -only peers

# etcd and NATS take part if make bench-peers has installed them.
bench-size: build
	PATH="$(CURDIR)/bin:$$PATH" $(GO) run ./tests/bench size -other $(LAST_RELEASE) $(FLAGS)
