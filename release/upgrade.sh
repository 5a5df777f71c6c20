#!/usr/bin/env bash
# Tests this tree against each release, or against FROM: a rolling upgrade and downgrade under
# load, then the clients of each version against the server of the other.
set -euo pipefail
cd "$(dirname "$0")/.."

untagged_releases="a540b7d4 5fc972db 82fba94d f6af5e8a 9024a66c 32206553 fdeea51a 037fdb5d e61b8b1b fa29f3a8 d25deac9 f1a12b96 15a41184 96eb693 2b963cf a4bcbb9 3d719dd" # 0.17.0 down to 0.1.0
if [ -z "${FROM:-}" ]; then
	for release in $(git tag --merged HEAD^ | grep -Ex 'v[0-9]+(\.[0-9]+){2}') $untagged_releases; do
		FROM=$release release/upgrade.sh
	done
	exit
fi
from=$FROM
commit=$(git rev-parse --quiet --verify "$from^{commit}") || { echo "$from is not in this clone: git fetch --unshallow" >&2; exit 1; }
[ "$commit" != "$(git rev-parse HEAD)" ] || { echo "$from is HEAD: set FROM to an earlier version" >&2; exit 2; }

new=$PWD
old=$(mktemp -d)
trap 'rm -rf "$old"' EXIT
git archive "$commit" | tar -x -C "$old"
for tree in "$old" "$new"; do
	go -C "$tree" build -o bin/ ./cmd/ticketing ./internal/conform/godriver
	(cd "$tree/clients/typescript" && npm ci --ignore-scripts --no-audit --no-fund --silent && npm run --silent build && npx tsc)
	[ ! -d "$old/clients/java" ] || mvn -f "$tree/clients/java" --batch-mode --quiet -pl client -DskipTests package dependency:build-classpath
done

echo "rolling upgrade from $from, and back"
TEST_PREVIOUS=$old/bin/ticketing go test -vet=off -count=1 -v -run TestUpgrade ./internal/test/clustertest

go test -vet=off -c -o "$old/conform.test" ./internal/conform

# Unanchored, this also matches TestLeaderIsKilledOrFrozenWhileJobsWait. That test needs protocol level 2 on both
# sides, so the pattern is anchored for 0.1.0 and 0.2.0, which have neither the test nor that level.
tests='TestLeaderIsKilled|TestRealServer'
grep -rq TestLeaderIsKilledOrFrozen "$old/internal/conform" || tests="^($tests)\$"

# drive NAME DRIVER ARG...: runs a conformance driver against the server in TEST_BINARY.
drive() {
	printf '  %s: ' "$1"
	CONFORM_DRIVER=$(printf '%s\n' "${@:2}") "$old/conform.test" -test.run "$tests"
}

# clients TREE: runs each client of that tree.
clients() {
	drive Go "$1/bin/godriver"
	for style in asyncio threads; do
		PYTHONPATH=$1/clients/python/src drive "Python, $style" python3 -B "$1/clients/python/tests/driver.py" $style
	done
	drive TypeScript node "$1/clients/typescript/build/tests/driver.js"
	local built=$1/clients/java/client/target
	[ ! -d "$old/clients/java" ] ||
		drive Java java -XX:-UsePerfData -cp "$built/classes:$built/test-classes:$(cat "$built/classpath")" example.ticketing.Driver
}

echo "clients of $from, today's server"
TEST_BINARY=$new/bin/ticketing clients "$old"
echo "today's clients, server of $from"
TEST_BINARY=$old/bin/ticketing clients "$new"
