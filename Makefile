# `make` prints what there is to make.

FUZZTIME  ?= 30s
BENCHTIME ?= 1s
SOAK      ?= 10m
CHAOS     ?= 5m
SIMULATE  ?= 5m
SEED      ?=
DIR        = bin/go-client

MAKEFLAGS += --no-print-directory

# Where users other than root do not look for nft and mkfs.ext4.
# Only once, because Go uses no cached result of a test whose PATH was another.
ifeq ($(filter %:/usr/sbin:/sbin,$(lastword $(PATH))),)
export PATH := $(PATH):/usr/sbin:/sbin
endif

# Tests that run the built program, or that draw schedules on one goroutine: the
# race detector would only slow them down. CHECKED are those among them that run with the
# checks of debug builds, as does the program that they start. RACED are all others. The packages
# that take longest come first.
CHECKED = internal/test/chaos internal/test/soak cluster/sim
SYSTEM = internal/test/hoststest internal/test/recipes internal/test/clustertest internal/test/e2e cmd/ticketing internal/guard internal/node internal/gateway deploy internal/test/servertest internal/statedir internal/test/rules internal/test/compat
RACED  = ./cluster ./client ./loop ./internal/conform $(filter-out $(addprefix %/,$(SYSTEM) $(CHECKED)),$(shell go list ./...))

# SLOW have no quick test, so make test need not compile them.
SLOW = $(addprefix internal/test/,chaos clustertest hoststest recipes soak)

# TAGGED have files for debug builds or for the socket layer on package net, and DRAWN have tests that draw at random.
# The race detector changes allocations, so tests whose name matches ALLOCS also run without it. MEASURED have one, or a benchmark.
TAGGED = ./client ./cluster/core ./internal/invariants ./internal/slab ./loop ./shard ./internal/socket ./internal/test/desktop ./internal/test/whole
DRAWN  = ./cluster/core ./cluster/sim ./cluster/state ./internal/slab ./internal/test/e2e ./lease ./loop ./shard
ALLOCS = Alloc|^TestMemory|^TestSizes|CostNothing
MEASURED = $(sort $(dir $(shell grep -lE '^func (Benchmark|Test.*(Alloc|CostNothing)|TestMemory|TestSizes)' $(patsubst $(shell go list -m)/%,./%/*.go,$(shell go list ./...)))))

# OURS is a template for go list, which leaves out the packages of other modules.
OURS = {{if and .Module .Module.Main}}{{.ImportPath}}{{end}}

# Each is a directory of clients/ and a case of clients/check.sh.
CLIENTS = $(addprefix clients/,java python typescript rust)

SCRIPTS = $(wildcard .ci/* clients/*.sh deploy/*/*.sh release/*.sh release/*/*.sh)

# Compilers and linkers give way to tests that run: a test that waits for 20 s on a busy
# machine must not spend them waiting for a processor. They give way a little only, or they would
# stand still beside other programs.
NICE = nice -n 4
# On a slow machine, a package may take longer than the 10 minutes that Go allows.
TEST = test $(TEST_JSON) -vet=off -toolexec="$(NICE)" -timeout=30m

# The race detector needs a C compiler, and all dependencies once more, which is quicker without DWARF.
# Everything else is built as it is shipped.
RACE = $(if $(shell command -v gcc),CGO_ENABLED=1 go $(TEST) -race -gcflags=all=-dwarf=false,go $(TEST))
export CGO_ENABLED = 0

# Without the paths of this clone in what it builds, Go finds in its cache what another clone built.
export GOFLAGS += -trimpath

# Git refuses to read a clone that belongs to another user. Then programs are built without a version.
ifeq ($(shell git rev-parse HEAD 2>/dev/null),)
export GOFLAGS += -buildvcs=false
endif

.PHONY: all-mixes no-results compare-java compare-clients clients $(CLIENTS) help run cluster build go-client test test-all check deps quick vet cross race system checked simulation simulate portable once bench compare-once compare profile \
	dist-test compare-client soak chaos chaos-broken fuzz dist upgrade baseline module clean

help: ## show this help
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / { printf "  %-15s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

run: build ## run a server on 127.0.0.1:5225, its HTTP API on port 5270, its dashboard on http://127.0.0.1:5280
	MAX_HOLD=$${MAX_HOLD:-24h} HTTP_ADDR=$${HTTP_ADDR-127.0.0.1:5270} exec bin/ticketing serve

cluster: build ## run three nodes of a cluster on 127.0.0.1, data in cluster-data
	exec deploy/cluster/local.sh

build: ## build bin/ticketing
	go build -o bin/ticketing ./cmd/ticketing

go-client: ## write the Go client into DIR (bin/go-client), as a module that requires nothing
	@release/go-client.sh "$(DIR)"

# A part is a target that can run beside others, with its log in RESULTS. SUMMARY sums up all that are there.
RESULTS = bin/results
SUMMARY = bin/parts sum $(RESULTS)

part/%:
	@bin/parts run $(RESULTS) $* $(MAKE) --silent $* TEST_JSON=-json

no-results:
	@[ "$$(uname -s)" = Linux ] || { echo "The tests need Linux. The short check for this system: go test ./internal/test/desktop"; exit 2; }
	@rm -rf $(RESULTS) && go build -o bin/parts ./internal/test/parts

# Go commands that run at once would each compile what they share, so a part waits for the one that compiles it.
part/quick part/simulation: part/build
part/vet: part/compare-once
part/portable: part/checked

test: no-results ## the quick tests and the simulation; they need only Go
	@TEST_ALL= $(MAKE) --jobs=2 part/quick part/simulation
	@$(SUMMARY)

# The parts race and system each test several packages at once, which keeps two processors busy. Beside other parts
# they would save little time, and their TLS handshakes could take longer than the timeouts allow.
test-all: ## make test, the slow tests, the race detector, linters and all clients; lists what it lacks a tool for
	@$(MAKE) test SUMMARY=true
	@$(MAKE) --jobs=1 part/race part/system
	@$(MAKE) --jobs=3 $(addprefix part/,checked $(CLIENTS) all-mixes portable vet cross once)
	@$(SUMMARY)

dist: no-results ## build what a release publishes into dist, and test it: packages, container image, clients, manifests
	release/dist.sh
	@$(MAKE) part/dist-test
	@$(SUMMARY)

dist-test:
	cd release && go vet ./... && go test $(TEST_JSON) -count=1 -timeout=45m ./...

quick:
	go $(TEST) -p 4 $(filter-out $(addprefix %/,$(SLOW)),$(shell go list ./...))

upgrade: ## against each release, or FROM: a rolling upgrade and back, and each version's clients with the other's server
	release/upgrade.sh

baseline: ## at a release: record today's public surface as the one that must stay
	TEST_BASELINE=1 go test -count=1 -run TestSurface ./internal/test/compat ./internal/admin ./internal/gateway ./cmd/ticketing
	cd clients/python && TEST_BASELINE=1 PYTHONPATH=src python3 -B -m unittest tests.test_surface
	TEST_BASELINE=1 mvn -f clients/java --batch-mode --quiet package -Dtest=SurfaceTest -Dsurefire.failIfNoSpecifiedTests=false

check: ## quick check: build, vet, and the tests of the packages that changed, without the slow ones
	go build ./...
	go vet ./...
	@changed=$$( { git diff --name-only HEAD; git ls-files --others --exclude-standard; } | grep '\.go$$') || \
		changed=$$(git diff --name-only HEAD~1 HEAD | grep '\.go$$') || exit 0; \
	for dir in $$(dirname $$changed | sort -u); do \
		case $$dir in perf/*|release*) ;; *) ls $$dir/*.go >/dev/null 2>&1 && echo ./$$dir;; esac; \
	done | xargs -r go test -vet=off

vet: ## gofmt, go vet and staticcheck in every module, and shellcheck
	@bad=$$(gofmt -l .); [ -z "$$bad" ] || { echo "not gofmt-ed: $$bad"; exit 1; }
	$(NICE) go -C release/lint build -o "$(CURDIR)/bin/staticcheck" honnef.co/go/tools/cmd/staticcheck
	for module in . perf/compare release release/lint; do \
		(cd $$module && $(NICE) go vet ./... && $(NICE) "$(CURDIR)/bin/staticcheck" ./...) || exit; done
	$(NICE) go vet -tags debug,portable $(TAGGED)
	$(NICE) bin/staticcheck -tags debug,portable $(TAGGED)
	$(if $(shell command -v shellcheck),shellcheck --severity=warning $(SCRIPTS),@.ci/skip "shell scripts: shellcheck is not installed")

race: ## the tests within one process, and fuzz seeds, with the race detector and the checks of debug builds
	@command -v gcc >/dev/null || .ci/skip "the race detector: gcc is not installed"
	TEST_ALL=1 $(RACE) -tags debug -p 4 $(RACED)

system: ## the tests that run the built program; most of them wait, so many run at once
	TEST_ALL=1 go $(TEST) -p 5 $(addprefix ./,$(SYSTEM))

checked: ## the chaos, soak and simulation tests, with the checks of debug builds
	TEST_ALL=1 go $(TEST) -tags debug -p 2 $(addprefix ./,$(CHECKED))

simulation: ## the real server and Go client in virtual time, with fixed mixes of features and faults; TEST_ALL=1: all of them
	go $(TEST) -tags debug,portable -cpu 1 ./internal/test/whole

all-mixes:
	TEST_ALL=1 $(MAKE) simulation

simulate: ## the same with new mixes, for SIMULATE (5m)
	SEED=new go $(TEST) -tags debug,portable -cpu 1 -count=1 -timeout 0 -run TestAnyMix ./internal/test/whole -for $(SIMULATE)

portable: ## the socket layer of macOS and Windows, tested on Linux
	TEST_ALL=1 go $(TEST) -tags debug,portable -skip '$(ALLOCS)' ./loop ./internal/test/desktop
	TEST_TAGS=portable go $(TEST) -run TestFixtures/Go ./internal/test/recipes

cross: ## type-check and vet the program and the desktop tests for macOS and Windows
	$(NICE) go -C release/lint build -o "$(CURDIR)/bin/vet" ./vet
	@for system in darwin/arm64 windows/amd64; do export GOOS=$${system%/*} GOARCH=$${system#*/}; echo "vet for $$system"; \
		$(NICE) bin/vet -test=false $$(go list -deps -f '$(OURS)' ./cmd/ticketing) && $(NICE) bin/vet ./internal/test/desktop || exit; done

once: ## without the race detector: allocation tests, and each benchmark once
	go $(TEST) -run '$(ALLOCS)' -bench . -benchtime 1x $(MEASURED)

bench: ## all benchmarks, BENCHTIME (1s) each
	go test -run '^$$' -bench . -benchmem -benchtime $(BENCHTIME) ./...

compare-once: ## the comparison's own tests: each server and driver, for some milliseconds
	cd perf/compare && TEST_ALL=1 go $(TEST) -count=1 ./... # Go would not see that the server, another module, has changed

clients: $(CLIENTS) ## lint, test and pack the clients in other languages

$(CLIENTS): build
	@clients/check.sh $(@F)

compare: bin/compare ## compare with etcd, Redis and PostgreSQL; rewrites performance.md and the README's table. QUICK=1: prints only
	go build -C perf/compare -o ../../bin/etcd go.etcd.io/etcd/server/v3
	PATH="$(CURDIR)/bin:$$PATH" bin/compare $(if $(QUICK),-quick) $(if $(BEFORE),-before $(BEFORE)) $(if $(ONLY),-only $(ONLY))

bin/compare: build
	go build -C perf/compare -o ../../$@ .

profile: bin/compare ## CPU, block, mutex and heap profiles of a server under load, into PROFILES (bin/profiles); LOOPS=1
	bin/compare -profiles $(or $(PROFILES),bin/profiles) $(if $(LOOPS),-loops $(LOOPS))

compare-client: bin/compare ## the Go client compared with a bare socket, rueidis and PostgreSQL
	bin/compare -only client

compare-clients: build ## the clients for Python and TypeScript compared with redis-py and ioredis (needs redis-server)
	python3 -m venv bin/compare-clients && bin/compare-clients/bin/pip install -q -r clients/compare/requirements.txt
	cd clients/typescript && npm run --silent prepare
	cd clients/compare && npm ci --silent
	bin/compare-clients/bin/python clients/compare/run.py $(ONLY)

compare-java: build ## the Java client compared with Redisson (needs Maven and redis-server)
	mvn -f clients/java --batch-mode --quiet -Pcompare -DskipTests package dependency:build-classpath
	cd clients/java/compare && java -cp "target/classes:$$(cat target/classpath)" example.ticketing.compare.Compare

chaos: ## inject faults into a loaded cluster for CHAOS (5m) and check the history; SEED=n sets the seed
	go run -tags debug ./internal/test/chaos/run -for $(CHAOS) $(if $(SEED),-seed $(SEED))

chaos-broken: ## chaos with planted bugs: each must be detected
	go run ./internal/test/chaos/run -broken -for $(if $(filter 5m,$(CHAOS)),25s,$(CHAOS)) $(if $(SEED),-seed $(SEED))

soak: ## hostile load on a real server for SOAK (10m), each race at the clock's edges a million times
	SOAK=$(SOAK) go test -tags debug -count=1 -v -timeout 0 -run 'TestEdges|TestSocketEdges' ./shard ./loop
	SOAK=$(SOAK) SEED=$(or $(SEED),new) TEST_ALL=1 go test -tags debug -count=1 -v -timeout 0 ./internal/test/soak

fuzz: simulate ## randomized tests with new seeds, the simulation, and each fuzz target for FUZZTIME (30s)
	SEED=$(or $(SEED),new) TEST_ALL=1 go $(TEST) -tags debug -count=1 $(DRAWN)
	@for package in $$(go list ./...); do \
		targets=$$(go test -vet=off -list '^Fuzz' $$package) || exit; \
		for target in $$(echo "$$targets" | grep '^Fuzz'); do \
			echo "$$package $$target"; \
			go test -tags debug -run '^$$' -fuzz "^$$target\$$" -fuzztime $(FUZZTIME) -fuzzminimizetime 2s $$package || exit; \
		done; \
	done

deps: ## install the Debian packages that the remaining tests need (as root)
	@.ci/deps

module: ## rename the Go module: make module MODULE=github.com/you/ticketing
	@[ -n "$(MODULE)" ] || { echo "say which: make module MODULE=github.com/you/ticketing"; exit 2; }
	@old=$$(go list -m) && major=$$(echo '$(MODULE)' | sed -nE 's#.*/v([0-9]+)$$#\1#p') && \
	grep -rlF --exclude-dir=.git --exclude-dir=bin "$$old" . | \
		xargs -r sed -Ei "s#\b$$old\b#$(MODULE)#g; s#($(MODULE)[ @]v)[0-9]+\.0\.0\b#\1$${major:-0}.0.0#g" && go build ./...

clean: ## remove what was built
	rm -rf bin dist clients/java/target clients/java/*/target
