#!/usr/bin/env bash
# pages.sh DIR: copies the manual's Markdown into DIR, with deploy/ and the other files that it links to.
# They keep the paths that they have in the repository, which links and messages rely on.
set -euo pipefail
cd "$(dirname "$0")/../.."

linked_files() {
	git grep -oE '\]\([^):# ]+[)#]' -- '*.md' | sed -E 's|[^/]*:\]\((.*).$|\1|' |
		xargs -d '\n' realpath --canonicalize-missing --relative-to=.
}

mkdir -p "$1"
# Git drops what only looks like a link, in an example.
{ linked_files | xargs -d '\n' git ls-files -- && git ls-files '*.md' docs deploy ':!deploy/*.go'; } | LC_ALL=C sort -u |
	tar --files-from=- -cf - | tar -C "$1" --no-same-owner --no-same-permissions -xf -
