#!/usr/bin/env bash
# check.sh python|typescript|java: lints, tests and packs a client, and runs the conformance kit against it.
# check.sh python|typescript|java lint: runs only its compiler or type checker, and its linters.
# check.sh python|typescript|java mild-faults: builds a client, and runs only TestMildFaults, which needs idle CPUs.
# check.sh rust: lints the program that internal/test/clustertest runs.
# What cannot be done here is skipped, with one line. With TEST_STRICT=1, nothing is skipped.
set -euo pipefail
cd "$(dirname "$0")/$1"

root=$(cd ../.. && pwd)
export TICKETING=$root/bin/ticketing
unset TICKETING_ADDR AUTH_SECRET AUTH_SECRET_FILE TICKETING_TLS_CA TICKETING_TLS_CERT TICKETING_TLS_KEY # they may name a real cluster
temporary=$(mktemp -d)
trap 'wait; rm -rf "$temporary"' EXIT # a check that fails leaves no test running

skip() {
	"$root/.ci/skip" "$1" || exit
	exit 0
}

# run NAME COMMAND ARG...: prints the output of a command only if it fails.
run() {
	local name=$1 log=$temporary/$1
	shift
	"$@" >"$log" 2>&1 || { grep -v '^ok ' "$log" || :; echo "failed: clients/$client, $name: $*"; exit 1; }
	# The kit lets other drivers skip these cases.
	! grep -E 'the driver does not support (jobs|candidates|slots|permits|spread|a short first dial)' "$log" || exit 1
	grep -o 'missing prerequisite: .*' "$log" || :
}

# drive NAME TESTS DRIVER ARG...: runs some tests of cmd/ticketing/conform with a driver.
drive() {
	local -x CONFORM_DRIVER
	CONFORM_DRIVER=$(printf '%s\n' "${@:3}")
	run "$1" go test -C "$root" -count=1 -vet=off -timeout=30m -v ./cmd/ticketing/conform -run "$2"
}

# failover DRIVER ARG...: kills the leader of a cluster while the client works, lets certificates expire, makes DNS fail, and tries first dials, CA files and variables.
failover() { drive failover 'TestYears|TestLeaderIsKilled|TestDNSOutage|TestFirstDial|TestCAFiles|TestFromEnv' "$@"; }

lint_python() {
	run ruff ruff check .
	run scripts ruff check --isolated --select F,B,E9 --ignore B904 ../compare ../example "$root/release/manual"
	# The harnesses share names with the manual's examples, which their tests insert.
	run harnesses ruff check --isolated --no-cache --select F,B,E9 --ignore F401,F821 "$root/internal/test/recipes/testdata"
	MYPYPATH=src run example mypy --config-file= --disable-error-code var-annotated --cache-dir "$root/bin/mypy-example" ../example
	run format ruff format --check .
	run mypy mypy --cache-dir "$root/bin/mypy"
	local model=$root/cluster/core/leasemodel
	run model ruff check --no-cache "$model"
	run model-format ruff format --no-cache --check "$model"
	run model-types mypy --cache-dir "$root/bin/mypy-model" --ignore-missing-imports "$model" # z3 has no type hints
}

lint_typescript() {
	run lint npm run lint
	run scripts npx biome lint --diagnostic-level=error --skip=suspicious/noAssignInExpressions \
		--skip=suspicious/useIterableCallbackReturn ../compare/*.mjs
	run dashboard env -C "$root/server/admin/page" "$PWD/node_modules/.bin/biome" ci --error-on-warnings
}

# lint COMMAND ARG...: runs a client's linters, unless only mild faults are wanted. Exits if nothing else is.
lint() {
	[ "$only" = mild-faults ] || "$@"
	[ "$only" != lint ] || { echo "ok  	lint/$client"; exit; }
}

maven() { MAVEN_OPTS="${quick[*]} ${MAVEN_OPTS:-}" mvn --batch-mode --quiet "$@"; }

client=$1 only=${2:-}
[[ $only =~ ^(lint|mild-faults)?$ ]] || { echo "the second argument is $only, must be lint, mild-faults or absent" >&2; exit 2; }
case $client in
python)
	python3 -c 'import sys; sys.exit(sys.version_info < (3, 15))' 2>/dev/null ||
		skip "the Python client: Python 3.15 or newer is not installed"
	tools=$root/bin/python-tools
	# The tools do not run after the repository has moved, or with another version of Python.
	if ! cmp -s tools.txt "$tools/tools.txt" || ! "$tools/bin/mypy" --version >/dev/null 2>&1; then
		python3 -m venv --clear "$tools" &&
			"$tools/bin/pip" install --quiet --disable-pip-version-check --no-deps --only-binary=:all: -r tools.txt &&
			cp tools.txt "$tools" || skip "the Python client: pip cannot install the tools of clients/python/tools.txt"
	fi
	PATH=$tools/bin:$PATH
	lint lint_python
	run locked pip check
	run build python -m build --no-isolation --outdir "$temporary/dist"
	run install pip install --no-deps --no-index --target "$temporary/installed" "$temporary"/dist/*.whl
	export PYTHONPATH=$temporary/installed PYTHONDONTWRITEBYTECODE=1
	if [ "$only" = mild-faults ]; then
		drive asyncio TestMildFaults "$tools/bin/python" "$PWD/tests/driver.py" asyncio
		drive threads TestMildFaults "$tools/bin/python" "$PWD/tests/driver.py" threads
		exit
	fi
	run asyncio "$TICKETING" conform -- "$tools/bin/python" tests/driver.py asyncio &
	asyncio=$!
	run threads "$TICKETING" conform -- "$tools/bin/python" tests/driver.py threads &
	threads=$!
	failover "$tools/bin/python" "$PWD/tests/driver.py" asyncio &
	failover=$!
	drive dns 'TestDNSOutage|TestFirstDial|TestYearsOfCandidates|TestFromEnv' "$tools/bin/python" "$PWD/tests/driver.py" threads &
	dns=$!
	run hold python -W error -m unittest tests.test_hold tests.test_jobs & # they wait most of the time
	hold=$!
	run shortages python -W error -m unittest tests.test_shortages tests.test_logging tests.test_scheduled & # so do these
	shortages=$!
	run twine twine check --strict "$temporary"/dist/*
	# shellcheck disable=SC2010,SC2046 # the names are plain
	run tests python -W error -m unittest $(ls tests/test_*.py | grep -v -e test_hold -e test_jobs -e test_shortages -e test_logging -e test_scheduled)
	wait $asyncio
	wait $threads
	wait $failover
	wait $dns
	wait $hold
	wait $shortages
	;;
typescript)
	[ "$(node --version 2>/dev/null | sed 's/^v\([0-9]*\).*/\1/')" -ge 26 ] 2>/dev/null ||
		skip "the TypeScript client: Node.js 26 or newer is not installed"
	for package in . tests/fake-timers; do
		if ! cmp -s $package/package-lock.json $package/node_modules/.installed; then
			npm ci --prefix $package --ignore-scripts --no-audit --no-fund --loglevel=error &&
				cp $package/package-lock.json $package/node_modules/.installed || skip "the TypeScript client: npm ci fails"
		fi
	done
	run build npm run build
	rm -rf build # tsc would leave the output of a test that was renamed
	run types npx tsc
	lint lint_typescript
	if [ "$only" = mild-faults ]; then
		drive mild TestMildFaults node "$PWD/build/tests/driver.js"
		exit
	fi
	run pack npm publish --dry-run --force --cache "$temporary/npm" --ignore-scripts --tag test # --force: do not ask the registry
	run conform "$TICKETING" conform -- node build/tests/driver.js &
	conform=$!
	failover node "$PWD/build/tests/driver.js" &
	failover=$!
	run tests node --test build/tests/*.test.js
	run timers npm test --prefix tests/fake-timers
	wait $conform
	wait $failover
	;;
java)
	command -v mvn >/dev/null && javac --release 25 --version >/dev/null 2>&1 ||
		skip "the Java client: Maven 3.10, or a JDK 25 or newer, is not installed"
	quick=(-XX:TieredStopAtLevel=1 -XX:+UseSerialGC) # short runs need half the CPU time with these
	lint run lint maven -Pcompare checkstyle:check test-compile
	checks=(-Pcompare)
	[ "$only" != mild-faults ] || checks=(-DskipTests)
	run tests maven "${checks[@]}" package dependency:build-classpath
	built=$PWD/client/target
	# A JVM that cannot lock its file of performance counters warns on stdout, where the kit reads reports.
	driver=(java "${quick[@]}" -XX:-UsePerfData -cp "$built/classes:$built/test-classes:$(cat "$built/classpath")" example.ticketing.Driver)
	if [ "$only" = mild-faults ]; then
		drive mild TestMildFaults "${driver[@]}"
		exit
	fi
	failover "${driver[@]}" &
	failover=$!
	run conform "$TICKETING" conform -- "${driver[@]}"
	wait $failover
	;;
rust)
	[ "$(cargo --version 2>/dev/null | cut -d. -f2)" -ge 100 ] 2>/dev/null && cargo clippy --version >/dev/null && cargo fmt --version >/dev/null ||
		skip "the Rust program: Rust 1.100 or newer, with clippy and rustfmt, is not installed"
	run format cargo fmt --check
	run clippy nice -n 4 cargo clippy --locked --all-targets -- -D warnings
	;;
esac
echo "ok  	clients/$client"
