#!/usr/bin/env bash
# site.sh DIR: renders the manual into DIR, with a search that works offline and the clients' API references.
# It exits 127 if a tool is missing. Those that pip, npm and Maven can install are kept in bin/ and in Maven's cache.
set -euo pipefail
mkdir -p "${1:?say into which directory}"
site=$(realpath "$1")
[ -z "$(ls -A "$site")" ] || { echo "$site is not empty, and mdBook would delete its files: name a new directory" >&2; exit 2; }
cd "$(dirname "$0")/../.."
tools=$PWD/bin/manual-tools
version=$(cat release/VERSION)
mdbook_version=0.5.4

missing() {
	echo "The manual needs $1" >&2
	exit 127
}

git ls-files --error-unmatch README.md >/dev/null 2>&1 || missing "Git and a clone, to tell which files belong to it."
[ "$(mdbook --version 2>/dev/null)" = "mdbook v$mdbook_version" ] ||
	missing "mdBook $mdbook_version: cargo install --locked mdbook@$mdbook_version"
python3 -c 'import ensurepip, sys; sys.exit(sys.version_info < (3, 15))' 2>/dev/null ||
	missing "Python 3.15 or newer, with venv."
command -v npm >/dev/null || missing "Node.js 26 or newer, with npm."
{ command -v mvn && javac --release 25 --version; } >/dev/null 2>&1 ||
	missing "Maven, and a JDK 25 or newer."

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

quietly() {
	"$@" >"$work/log" 2>&1 || { cat "$work/log" >&2; exit 1; }
}

# contents prints mdBook's table of contents. It has the sections and the order of the index, docs/README.md.
contents() {
	printf '[Overview](README.md)\n[Index](docs/README.md)\n[Tutorial](docs/tutorial.md)\n'
	printf '[Troubleshooting](docs/operating/troubleshooting.md)\n[Glossary](docs/guide/glossary.md)\n[API references](api/index.md)\n'
	grep -oE '^## .*|\]\([^)#]+\.md\)' docs/README.md | awk '!seen[$0]++' | sed -n '/^## /,$p' | while read -r line; do
		case $line in
		'## '*) printf '\n# %s\n\n' "${line#'## '}" ;;
		*)
			page=$(realpath --relative-to=. "docs/$(echo "$line" | tr -d ']()')")
			echo "- [$(sed -n '1s/^# //p' "$page")]($page)"
			;;
		esac
	done
	echo '- [Reporting a vulnerability](SECURITY.md)'
}

echo "pages"
release/manual/pages.sh "$work/book/src"
cp release/manual/book.toml release/manual/wide.css "$work/book"
contents >"$work/book/src/SUMMARY.md"
mkdir "$work/book/src/api"
cat >"$work/book/src/api/index.md" <<EOF
# API references

| language | every public name of $version | installation and examples |
|---|---|---|
| Python | [reference](python/index.html) | [guide](../clients/python/README.md) |
| TypeScript | [reference](typescript/index.html) | [guide](../clients/typescript/README.md) |
| Java | [reference](java/index.html) | [guide](../clients/java/README.md) |
| Go | run \`go doc -all $(sed -n 's/^module //p' go.mod)/client\` | [guide](../docs/guide/go.md) |
EOF
quietly mdbook build --dest-dir "$site" "$work/book"

# A copy of the clients has nothing that an earlier build left behind.
git ls-files -z clients/python clients/typescript clients/java | tar --null -T - -cf - | tar -C "$work" -xf -

echo "API of Python"
if ! cmp -s release/manual/tools.txt "$tools/python/tools.txt" || ! "$tools/python/bin/sphinx-build" --version >/dev/null 2>&1; then
	quietly python3 -m venv --clear "$tools/python"
	quietly "$tools/python/bin/pip" install --no-deps --only-binary=:all: -r release/manual/tools.txt
	cp release/manual/tools.txt "$tools/python"
fi
quietly env PYTHONPATH="$work/clients/python/src" "$tools/python/bin/sphinx-build" --fail-on-warning --define version="$version" \
	--doctree-dir "$work/doctrees" release/manual "$site/api/python"

echo "API of TypeScript"
if ! cmp -s release/manual/package-lock.json "$tools/node/node_modules/.installed"; then
	mkdir -p "$tools/node"
	cp release/manual/package.json release/manual/package-lock.json "$tools/node"
	quietly npm ci --prefix "$tools/node" --ignore-scripts --no-audit --no-fund
	cp release/manual/package-lock.json "$tools/node/node_modules/.installed"
fi
ln -s "$tools/node/node_modules" "$work/clients/typescript/"
quietly env -C "$work/clients/typescript" node_modules/.bin/typedoc --tsconfig tsconfig.build.json --readme none --includeVersion \
	--excludeInternal --excludeExternals --excludeProtected --disableSources --treatWarningsAsErrors --out "$site/api/typescript" src/index.ts

echo "API of Java"
quietly mvn -f "$work/clients/java" --batch-mode -DskipTests package javadoc:aggregate-no-fork
cp -R "$work/clients/java/target/reports/apidocs" "$site/api/java"

echo "The manual is at $site/index.html"
