#!/usr/bin/env bash
# Tests this tree against the last release, or against FROM: a rolling upgrade and downgrade under
# load, then the clients of each version against the server of the other.
set -euo pipefail
cd "$(dirname "$0")/.."

last_tag=$(git tag --merged HEAD^ --sort=version:refname | grep -Ex 'v[0-9]+(\.[0-9]+){2}' | tail -n 1) || :
from=${FROM:-${last_tag:-a58b1645}} # 0.21.0 has no tag
commit=$(git rev-parse --quiet --verify "$from^{commit}") || { echo "$from is not in this clone: git fetch --unshallow" >&2; exit 1; }
[ "$commit" != "$(git rev-parse HEAD)" ] || { echo "$from is HEAD: set FROM to an earlier version" >&2; exit 2; }

new=$PWD
old=$(mktemp -d)
trap 'rm -rf "$old"' EXIT
git archive "$commit" | tar -x -C "$old"
for tree in "$old" "$new"; do
	go -C "$tree" build -o bin/ ./cmd/ticketing ./.../conform/godriver
	(cd "$tree/clients/typescript" && npm ci --ignore-scripts --no-audit --no-fund --silent && npm run --silent build && npx tsc)
	mvn -f "$tree/clients/java" --batch-mode --quiet -pl client -DskipTests package dependency:build-classpath
done

echo "rolling upgrade from $from, and back"
TEST_PREVIOUS=$old/bin/ticketing go test -vet=off -count=1 -v -run TestUpgrade ./internal/test/clustertest

go test -vet=off -c -o "$old/conform.test" ./cmd/ticketing/conform

# drive NAME DRIVER ARG...: runs a conformance driver against the server in TEST_BINARY.
drive() {
	printf '  %s: ' "$1"
	CONFORM_DRIVER=$(printf '%s\n' "${@:2}") "$old/conform.test" -test.run 'TestLeaderIsKilled|TestRealServer'
}

# clients TREE: runs each client of that tree.
clients() {
	drive Go "$1/bin/godriver"
	for style in asyncio threads; do
		PYTHONPATH=$1/clients/python/src drive "Python, $style" python3 -B "$1/clients/python/tests/driver.py" $style
	done
	drive TypeScript node "$1/clients/typescript/build/tests/driver.js"
	local built=$1/clients/java/client/target
	drive Java java -XX:-UsePerfData -cp "$built/classes:$built/test-classes:$(cat "$built/classpath")" example.ticketing.Driver
}

echo "clients of $from, today's server"
TEST_BINARY=$new/bin/ticketing clients "$old"
echo "today's clients, server of $from"
TEST_BINARY=$old/bin/ticketing clients "$new"
