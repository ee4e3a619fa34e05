# make            builds bin/dht
# make run        starts a cluster of three on this machine and prints curl lines to try
# make dist       binaries, deb and rpm, the clients' packages, the Helm chart and checksums in dist/, for a release: PLATFORMS=…
# make manifest   generates deploy/kubernetes.yaml from the Helm chart
# make lint       gofmt, vet, staticcheck, go mod tidy, apidiff, a build for Windows; mypy, flake8, tsc and oxlint if they are installed
# make test       the gate, which every change must pass: go test ./...
# make e2e        end-to-end tests, with real processes and other programs: E2E=./tests/e2e/cli for one folder
# make soak       the random tests in full and with new seeds, planted bugs, the race detector, and some fuzzing
# make test-long  make e2e, and then make soak
# make test-all   all three
# make fuzz       feeds anything to each parser of what comes from outside: FUZZ=…, how many inputs for each
# make sim        long random histories, and a crash at every step, in simulated time: SEED=… HISTORIES=… WORLDS=…
# make score      how many random worlds it takes to catch each planted bug: BUGS="skip fsync,expiry" SEED=…
# make chaos      kills, freezes and cuts real nodes under traffic, and checks the history: SEED=… TIME=… FLAGS=…
# make rehearsal  an hour of production in network namespaces, as root: LENGTH=5m for a short one
# make bench      measures clusters on this machine: go run ./tests/bench -h lists its flags
# make bench-clients our clients beside those of etcd, NATS, PostgreSQL, Redis and the last release: FLAGS=… (-h lists them)
# make bench-size    nodes with far more data than memory; it needs 55 GB in TMPDIR: FLAGS=… (-h lists them)
# make bench-sessions its last part alone: sessions on a simulated cloud disk; it needs 6 GB in TMPDIR: SESSIONS=…
# make bench-faults  what applications feel of a sick machine, beside etcd: FLAGS=… (tests/chaos/README.md lists them)
# make bench-worse   what has got worse since the last release, for clients under faults: FLAGS=… (the same page lists them)

GO ?= go

SEED ?= 0
HISTORIES ?= 100000
WORLDS ?= 500
TIME ?= 10m
LENGTH ?= 1h
FUZZ ?= 2000000x
E2E ?= ./tests/chaos ./tests/faultinject ./tests/bench ./tests/e2e/...
PLATFORMS ?= linux/amd64 linux/arm64 darwin/amd64 darwin/arm64 windows/amd64
NFPM = github.com/goreleaser/nfpm/v2/cmd/nfpm@v2.46.3
GOTESTSUM = gotest.tools/gotestsum@v1.13.0
LAST_RELEASE = $(shell tail -n 1 tests/testdata/releases.txt | cut -d " " -f 1)
CHAOS_REPORT ?= $(CURDIR)/bin/chaos.jsonl

# All is built in one way, so that it is compiled once: the program, its tests, and what make dist makes.
# Without C, all memory of the store on disk belongs to Go, which keeps to the limit of the process.
# C's allocator keeps hundreds of MiB.
# Without paths in it, the same commit gives the same bytes anywhere.
# Debug information takes a fifth of the compiler's time, and releases have none. Stack traces and profiles do not need it.
export CGO_ENABLED = 0
export GOFLAGS := $(shell $(GO) env GOFLAGS) -trimpath -gcflags=all=-dwarf=false -ldflags=-w

# Half of a first make test is compiling and linking. Go already runs a tool on each processor, and each takes a quarter less
# CPU with one thread and without collecting garbage.
THRIFTY = -toolexec 'env GOMAXPROCS=1 GOGC=off GOMEMLIMIT=600MiB'

# The tests of whole nodes run this binary. They build their own without it.
export DHTTEST_BINARY = $(CURDIR)/bin/dht

.PHONY: build run dist manifest lint test e2e soak race test-long test-all fuzz sim score chaos rehearsal bench bench-clients bench-size bench-sessions bench-faults bench-worse
build: bin/dht

bin/dht: go.mod go.sum $(shell find cmd fsm httpapi partition transport -type f -not -name '*_test.*')
	@echo "build bin/dht (the first time this takes some minutes)"
	@$(GO) build $(THRIFTY) -o $@ ./cmd/dht

run: build
	@sh tests/local/cluster.sh bin/dht

# The same commit gives the same bytes. All packages get the version that the program prints.
dist:
	@[ -d .git ] || { echo "make dist needs a git clone, no worktree and no archive: Go finds the commit there"; exit 1; }
	@rm -rf dist && mkdir dist
	@set -e; export SOURCE_DATE_EPOCH=$$(git log -1 --format=%ct) MAINTAINER="$$(git log -1 --format='%an <%ae>')"; \
	$(GO) build -buildvcs=true -ldflags='-s -w' -o dist/dht ./cmd/dht; \
	export VERSION=$$(dist/dht version | cut -d " " -f 2); \
	dist/dht manual >dist/dht.1; gzip -9n dist/dht.1; rm dist/dht; \
	for platform in $(PLATFORMS); do \
		os=$${platform%/*}; export ARCH=$${platform#*/}; binary=dist/dht-$$os-$$ARCH$$(GOOS=$$os $(GO) env GOEXE); \
		echo "build $$binary"; \
		GOOS=$$os GOARCH=$$ARCH $(GO) build -buildvcs=true -ldflags='-s -w' -o $$binary ./cmd/dht; \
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

# The nested modules run the staticcheck that the main module pins. go tool -n builds it and prints its path.
STATICCHECK = "$$($(GO) -C "$(CURDIR)" tool -n staticcheck)"
ALL_TAGS = e2e,soak,failpoints,rehearsal,bench
lint:
	@test -z "$$(gofmt -l .)" || { gofmt -l .; echo "gofmt: run 'gofmt -w .' on the files above"; exit 1; }
	$(GO) vet -tags=$(ALL_TAGS) ./...
	$(GO) tool staticcheck -tags=$(ALL_TAGS) ./...
	GOOS=darwin $(GO) build -o /dev/null ./cmd/dht
	GOOS=windows $(GO) build -o /dev/null ./cmd/dht
	$(GO) mod tidy -diff
	cd tests/apidiff && $(GO) mod tidy -diff && $(GO) vet . && $(STATICCHECK) . && $(GO) test .
	cd tests/bench/app/peers && $(GO) mod tidy -diff && $(GO) vet . && $(STATICCHECK) .
	$(GO) -C tests/apidiff run . $(LAST_RELEASE)
	@$(call check,mypy,--strict --python-version 3.9 httpapi/client/python/dht tests/e2e/deploy/testdata/app.py \
		$(addprefix docs/examples/,from_redis.py heartbeat.py leader.py) tests/bench/app/scripts/*.py \
		tests/chaos/testdata/caller.py $(addprefix tests/e2e/sdk/testdata/,calls.py wsgi.py) tests/rehearsal/testdata/*.py \
		tests/e2e/sessions/testdata/*.py)
	@$(call check,flake8,--max-line-length 110 httpapi/client/python docs/examples tests/bench tests/chaos tests/e2e tests/rehearsal)
	@$(call check,tsc,$(CHECK_JS) httpapi/client/javascript/dht.js)
	@$(call check,tsc,$(CHECK_JS) --module nodenext --typeRoots $$(npm root --global)/@types --types node httpapi/client/javascript/node.js \
		httpapi/client/javascript/express.js $(addprefix tests/bench/app/scripts/,load.mjs site.mjs) deploy/build-javascript.mjs)
	@$(call check,tsc,$(CHECK_JS) $(addprefix httpapi/ui/,chart.js folders.js metadata.js sizes.js))
	@$(call check,tsc,$(CHECK_JS) --module nodenext tests/rehearsal/testdata/shop.mjs tests/chaos/testdata/caller.mjs)
	@$(call check,tsc,--noEmit --project tests/e2e/deploy/testdata)
	@$(call check,oxlint,--deny-warnings $(JS_FILES))
	@$(if $(SHELL_FILES),$(call check,shellcheck,$(SHELL_FILES)))

# Every JavaScript and shell file that git does not ignore is linted, even before it is committed.
JS_FILES = $(call lintable,'*.js' '*.mjs' '*.cjs')
SHELL_FILES = $(call lintable,'*.sh' '*.bash' .ci)
lintable = $(filter-out $(LINT_EXEMPT),$(wildcard $(shell git ls-files --cached --others --exclude-standard $(1))))

# The code in these files predates oxlint and shellcheck in this project. Do not add new files to the list.
LINT_EXEMPT = $(addprefix httpapi/client/javascript/,arguments.js dht.js) \
	$(patsubst %,httpapi/ui/%.js,activity chart connection feed folders health keys load metadata ring sizes value) \
	$(patsubst %,deploy/%.sh,kubernetes-rollout package-chart package-clients postinstall postremove preinstall preremove) \
	$(patsubst %,tests/%.sh,bench/build-apps bench/install-peers bench/install-rivals local/cluster testdata/store) \
	.ci/install .ci/run cmd/dht/cli/shells/dht.bash deploy/completions/dht.bash deploy/helm/files/kubernetes-rollout.sh \
	docs/examples/cron-lock.sh

# check runs a tool for Python or JavaScript. Only CI insists on it.
check = if command -v $(1) >/dev/null || [ -n "$$CI" ]; then echo "$(1) $(2)"; $(1) $(2); else echo "$(1) is not installed, so it checks nothing"; fi
CHECK_JS = --strict --noUnusedLocals --checkJs --noEmit --target es2022 --lib es2022,dom

# Real nodes suspect a peer after a second, so no two targets run beside each other, even with make -j.
.NOTPARALLEL:

# The tools and the tests collect garbage less often, which saves CPU. The harness keeps this from the nodes.
lint test e2e soak: export GOGC = 300

# This is go test ./... in two halves that run side by side. make lint runs go vet, and make e2e the tests of the harnesses.
# The tests of whole nodes use one processor. The other half gives way to them, or they would end alone, long after it.
WHOLE_NODES = pipelinedht/cmd/internal/simulation
OTHERS = $(filter-out $(WHOLE_NODES) pipelinedht/tests/bench pipelinedht/tests/chaos pipelinedht/tests/faultinject,$(shell $(GO) list ./...))
test: build
	@$(GO) test $(THRIFTY) -vet=off $(WHOLE_NODES) & \
	nice -n 5 $(GO) test $(THRIFTY) -vet=off -p 3 $(OTHERS); status=$$?; wait $$! && exit $$status

# This is go test, but it ends with the tests that failed or were skipped, and why.
LONG_TEST = $(GO) run $(GOTESTSUM) --format standard-quiet -- -count=1 -vet=off -timeout 30m

# These tests wait more than they work. Those of the clients run alone, since a client leaves a node that takes a second.
E2E_PACKAGES = $(shell $(GO) list -tags=e2e $(E2E))
e2e: build
	@status=0; for packages in "$(filter %/sdk,$(E2E_PACKAGES))" "$(filter-out %/sdk,$(E2E_PACKAGES))"; do \
		[ -z "$$packages" ] || $(LONG_TEST) -tags=e2e -p 2 -parallel 4 $$packages || status=1; \
	done; exit $$status

# Only the packages whose tests import tests/soak behave differently with its tag. With the tag failpoints, some of
# them have further tests: each disables one rule, and expects a violation.
SOAKED = $(shell $(GO) list -tags=soak -f '{{.ImportPath}} {{.TestImports}} {{.XTestImports}}' ./... | awk '/\[.*tests\/soak/ {print $$1}')
soak: build
	$(LONG_TEST) -tags=soak,failpoints $(SOAKED)
	$(LONG_TEST) -tags=e2e,soak -run 'Install|MakeDist|OnceAllNodesAreUpgraded|ReleasedPrograms' ./tests/e2e/deploy ./tests/e2e/sdk
	@$(MAKE) --no-print-directory race fuzz FUZZ=2000x GUIDANCE='-gcflags=pipelinedht/...=-d=libfuzzer'

# The race detector makes tests ten times as slow, so it sees only those in which most goes on at once. It multiplies the
# memory too, so garbage is collected as usual. With more than one processor it breaks off in simulated time
# (golang/go#78156). It needs C, and the tag keeps Pebble from compiling a C library for zstd.
RACE = CGO_ENABLED=1 $(GO) test -exec 'env GOGC=100' -count=1 -race -tags=pebblegozstd -cpu 1 -parallel 4 -vet=off

# Of these packages it sees the tests that have the line //test:race above them.
RACE_PARTLY = ./cmd/embedded ./cmd/internal/node ./cmd/internal/simulation ./partition/host
RACE_MARKED = $(shell sed -n '\,^//test:race$$,{n;s/^func \([^ ]*\).t .*/\1/p;}' $(addsuffix /*_test.go,$(RACE_PARTLY)) | paste -s -d '|' -)
race:
	$(RACE) ./transport ./httpapi ./httpapi/internal/... ./httpapi/auth ./httpapi/client ./fsm/... \
		$(addprefix ./cmd/dht/,cli data keys lock objstore repository serve tools) \
		$(addprefix ./partition/,admission kv router storage/memory)
	$(RACE) -run '^($(RACE_MARKED))$$' $(RACE_PARTLY)

test-long: e2e soak

test-all: test test-long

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

# First the replication protocol alone; then whole nodes in the worlds that seeds draw; then joins, leaves, failovers and stops
# with a crash at each of their steps, of which the tests try some. At last, more rounds of nodes that change clusters or restart.
sim:
	$(GO) test -tags=soak -run 'EveryHistory|AuditsSeeNoTornState' -timeout 0 -v ./partition/replica -seed $(SEED) -histories $(HISTORIES)
	$(GO) test -tags=soak -count=1 -run AtRandom -timeout 0 ./cmd/internal/simulation -seed $(SEED) -worlds $(WORLDS)
	$(GO) test -tags=soak -count=1 -cpu 2 -run AnyStep -timeout 0 ./cmd/internal/simulation -every-step
	$(GO) test -tags=soak -count=16 -cpu 2 -run 'RandomAdmin|BootstrappedWhileCutOff|KilledNodesComeBack|WhileNodesRestartEmpty' -timeout 0 ./cmd/internal/simulation

score:
	$(GO) -C cmd/internal/simulation test -tags=failpoints,bench -vet=off -run '^TestScore$$' -timeout 0 -seed $(SEED) -bugs "$(BUGS)"

chaos: build
	$(GO) test -tags=e2e,soak -count=1 -run TestChaos -timeout 0 -v ./tests/chaos -seed $(SEED) -chaos.sizes -chaos.time $(TIME) -chaos.report $(CHAOS_REPORT) $(FLAGS)

rehearsal: build
	$(GO) test -tags=rehearsal -count=1 -timeout 0 -v ./tests/rehearsal -rehearsal.time $(LENGTH)

bench: build
	$(GO) run ./tests/bench

bench-clients: build
	sh tests/bench/install-peers.sh
	sh tests/bench/install-rivals.sh
	sh tests/bench/build-apps.sh $(LAST_RELEASE)
	PATH="$(CURDIR)/bin:$(CURDIR)/bin/rivals/bin:$$PATH" $(GO) run ./tests/bench clients $(FLAGS)

bench-size: build
	$(GO) run ./tests/bench size -other $(LAST_RELEASE) $(FLAGS)
	$(if $(FLAGS),,$(MAKE) bench-sessions)

# The part of bench-size that needs a simulated disk, and so cannot start the binary.
SESSIONS ?= 20000000
bench-sessions:
	$(GO) -C partition/host test -tags=bench -vet=off -run '^TestSessionsOnColdDisk$$' -timeout 0 -sessions $(SESSIONS)

# etcd takes part if make bench-clients has installed it. In the package's own directory, go test prints each row at once.
bench-faults: build
	PATH="$(CURDIR)/bin:$$PATH" $(GO) -C tests/chaos test -tags=e2e,bench -vet=off -run '^TestBenchFaults$$' -timeout 0 $(FLAGS)

bench-worse: build
	$(GO) -C tests/chaos test -tags=e2e,bench -vet=off -run '^TestBenchWorse$$' -timeout 0 -length 18s $(FLAGS)
