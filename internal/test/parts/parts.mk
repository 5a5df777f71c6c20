# The Makefile includes this file. It divides tests and linters into parts, and schedules them for two CPUs.

# Tests that run the built program, or that draw schedules on one goroutine: the
# race detector would only slow them down. CHECKED are those among them that run with the
# checks of debug builds, as does the program that they start. RACED are all others but cmd/ticketing/guard. The packages
# that take longest come first.
CHECKED = internal/test/chaos internal/test/soak cluster/sim
SYSTEM = internal/test/hoststest internal/test/recipes internal/test/clustertest internal/test/e2e cmd/ticketing server/node server/gateway deploy internal/test/servertest internal/statedir internal/test/rules internal/test/compat
RACED  = ./cluster ./client ./loop ./cmd/ticketing/conform $(filter-out $(addprefix %/,$(SYSTEM) $(CHECKED) cmd/ticketing/guard),$(shell go list ./...))

# SLOW have no quick test, so make test need not compile them.
SLOW = $(addprefix internal/test/,chaos clustertest hoststest recipes soak)

# TAGGED have files for debug builds or for the socket layer on package net, and DRAWN have tests that draw at random.
# The race detector changes allocations, so tests whose name matches ALLOCS also run without it. MEASURED have one, or a benchmark.
TAGGED = ./client ./cluster/core ./internal/base/invariants ./internal/base/slab ./loop ./shard ./loop/socket ./internal/test/desktop ./internal/test/whole
DRAWN  = ./cluster/core ./cluster/sim ./cluster/state ./internal/base/slab ./internal/test/e2e ./lease ./loop ./shard
ALLOCS = Alloc|^TestMemory|^TestSizes|CostNothing
MEASURED = $(sort $(dir $(shell grep -lE '^func (Benchmark|Test.*(Alloc|CostNothing)|TestMemory|TestSizes)' $(patsubst $(shell go list -m)/%,./%/*.go,$(shell go list ./...)))))

# OURS is a template for go list, which leaves out the packages of other modules.
OURS = {{if and .Module .Module.Main}}{{.ImportPath}}{{end}}

# Each is a directory of clients/ and a case of clients/check.sh.
CLIENTS = $(addprefix clients/,java python typescript rust)
CLIENT_LINTERS = $(addprefix lint/,java python typescript)
MILD_FAULTS = $(addprefix mild-faults/,go java python typescript)

SCRIPTS = $(wildcard .ci/* clients/*.sh cluster/core/*/*.sh deploy/*/*.sh release/*.sh release/*/*.sh)

# Compilers and linkers give way to tests that run: a test that waits for 20 s on a busy
# machine must not spend them waiting for a processor. They give way a little only, or they would
# stand still beside other programs.
NICE = nice -n 4
# On a slow machine, a package may take longer than the 10 minutes that Go allows.
TEST = test $(TEST_JSON) -vet=off -toolexec="$(NICE)" -timeout=50m

# The race detector needs a C compiler, and all dependencies once more, which is quicker without DWARF.
RACE = $(if $(shell command -v gcc),CGO_ENABLED=1 go $(TEST) -race -gcflags=all=-dwarf=false,go $(TEST))

.PHONY: no-results group quick-parts lint-parts slow-parts quick vet race system guard checked simulation all-mixes portable cross once compare-once dist-test mild-faults $(MILD_FAULTS) clients $(CLIENTS) $(CLIENT_LINTERS)

# A part is a target that can run beside others, with its log in RESULTS. SUMMARY sums up all that are there.
RESULTS  = bin/results
RUN_PART = bin/parts run $(RESULTS)
SUMMARY  = bin/parts sum $(RESULTS)

# The parts of make test-all, in groups that run one after another. MILD_FAULTS is the last group.
QUICK_PARTS   = quick simulation
LINT_PARTS    = vet $(CLIENT_LINTERS) clients/rust cross lease-model
LONE_PARTS    = race system guard
WAITING_PARTS = checked $(filter-out %/rust,$(CLIENTS)) all-mixes portable compare-once once
ALL_PARTS     = $(QUICK_PARTS) $(LINT_PARTS) $(LONE_PARTS) $(WAITING_PARTS) $(MILD_FAULTS)

# PARTS selects some of them, and % in it stands for any text. If it is empty, all run.
selected      = $(addprefix part/,$(filter $(or $(PARTS),%),$1))
UNKNOWN_PARTS = $(strip $(foreach part,$(PARTS),$(if $(filter $(part),$(ALL_PARTS)),,$(part))))

part/%:
	@$(RUN_PART) $* $(MAKE) --silent $* TEST_JSON=-json

no-results:
	$(if $(UNKNOWN_PARTS),$(error PARTS has $(UNKNOWN_PARTS), must be some of: $(ALL_PARTS)))
	@[ "$$(uname -s)" = Linux ] || { echo "The tests need Linux. The short check for this system: go test ./internal/test/desktop"; exit 2; }
	@rm -rf $(RESULTS) && go build -o bin/parts ./internal/test/parts

# Without a target, make would print the help for a group of which no part is selected.
group:
	@:

# Go commands that run at once would each compile what they share, so a part waits for the one that compiles it.
part/quick part/simulation: part/build
part/portable: $(call selected,checked)

quick-parts: no-results
	@TEST_ALL= $(MAKE) --jobs=2 group $(call selected,$(QUICK_PARTS))

lint-parts:
	@$(MAKE) --jobs=2 group $(call selected,$(LINT_PARTS))

# The parts race and system each test several packages at once, which keeps two processors busy. Beside other parts
# they would save little time, and their TLS handshakes could take longer than the timeouts allow.
# Each part of mild-faults runs alone, because it excuses a lost lock while the processors are busy.
slow-parts:
	@$(MAKE) --jobs=1 group $(call selected,$(LONE_PARTS))
	@$(MAKE) --jobs=3 group $(call selected,$(WAITING_PARTS))
	@$(MAKE) --jobs=1 group $(call selected,$(MILD_FAULTS))

quick:
	go $(TEST) -p 4 $(filter-out $(addprefix %/,$(SLOW)),$(shell go list ./...))

vet: formatted ## gofmt, go vet and staticcheck in every module, shellcheck and actionlint
	$(NICE) go -C release/lint build -o "$(CURDIR)/bin/" honnef.co/go/tools/cmd/staticcheck github.com/rhysd/actionlint/cmd/actionlint
	SHELLCHECK_OPTS=--severity=warning bin/actionlint .github/workflows/*.yml
	for module in . perf/compare release release/lint; do \
		(cd $$module && $(NICE) go vet ./... && $(NICE) "$(CURDIR)/bin/staticcheck" ./...) || exit; done
	$(NICE) go vet -tags debug,portable $(TAGGED)
	$(NICE) bin/staticcheck -tags debug,portable $(TAGGED)
	$(if $(shell command -v shellcheck),shellcheck --severity=warning $(SCRIPTS),@.ci/skip "shell scripts: shellcheck is not installed")

race: ## the tests within one process, and fuzz seeds, with the race detector and the checks of debug builds; PKG=./loop for some packages
	@command -v gcc >/dev/null || .ci/skip "the race detector: gcc is not installed"
	TEST_ALL=1 $(RACE) -tags debug -p 4 -skip '^TestMildFaults$$' $(or $(PKG),$(RACED))

# Each package runs many tests at once, most of which wait. With more than three packages, they miss their deadlines on two slow processors.
system: ## the tests that run the built program
	TEST_ALL=1 go $(TEST) -p 3 $(addprefix ./,$(SYSTEM))

guard: ## how ticketing lock stops its command; runs alone, because the guard has only 375 ms after a lost lock
	TEST_ALL=1 go $(TEST) ./cmd/ticketing/guard

checked: ## the chaos, soak and simulation tests, with the checks of debug builds
	TEST_ALL=1 go $(TEST) -tags debug -p 2 $(addprefix ./,$(CHECKED))

simulation: ## the real server and Go client in virtual time, with fixed mixes of features and faults; TEST_ALL=1: all of them
	go $(TEST) -tags debug,portable -cpu 1 ./internal/test/whole

all-mixes:
	TEST_ALL=1 $(MAKE) simulation

portable: ## the socket layer of macOS and Windows, tested on Linux
	TEST_ALL=1 go $(TEST) -tags debug,portable -skip '$(ALLOCS)' ./loop ./internal/test/desktop
	TEST_TAGS=portable go $(TEST) -run TestFixtures/Go ./internal/test/recipes

cross: ## type-check and vet the program and the desktop tests for macOS and Windows
	$(NICE) go -C release/lint build -o "$(CURDIR)/bin/vet" ./vet
	@for system in darwin/arm64 windows/amd64; do export GOOS=$${system%/*} GOARCH=$${system#*/}; echo "vet for $$system"; \
		$(NICE) bin/vet -test=false $$(go list -deps -f '$(OURS)' ./cmd/ticketing) && $(NICE) bin/vet ./internal/test/desktop || exit; done

once: ## without the race detector: allocation tests, and each benchmark once
	go $(TEST) -run '$(ALLOCS)' -bench . -benchtime 1x $(MEASURED)

compare-once: ## the comparison's own tests: each server and driver, for some milliseconds
	cd perf/compare && TEST_ALL=1 go $(TEST) -count=1 ./... # Go would not see that the server, another module, has changed

clients: $(CLIENTS) ## lint, test and pack the clients in other languages

$(CLIENTS): build
	@clients/check.sh $(@F)

$(CLIENT_LINTERS):
	@clients/check.sh $(@F) lint

mild-faults: ## each client keeps its lock through mild faults of real nodes; needs an idle machine
	@$(MAKE) --jobs=1 --keep-going $(MILD_FAULTS)

mild-faults/go:
	$(RACE) -tags debug -count=1 -run '^TestMildFaults$$' ./cmd/ticketing/conform

$(filter-out %/go,$(MILD_FAULTS)):
	clients/check.sh $(@F) mild-faults

dist-test:
	cd release && go vet ./... && go test $(TEST_JSON) -count=1 -timeout=45m ./...
