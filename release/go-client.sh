#!/bin/sh
# go-client.sh DIR: writes the Go client into DIR, as a module that requires nothing. A program that
# imports the whole repository inherits the server's requirements, which upgrade its own.
set -eu
unset CDPATH
root=$(cd "$(dirname "$0")/.." && pwd)
dir=${1:?usage: go-client.sh DIR}

# The oldest Go that the client supports. A test checks that it suffices.
oldest=1.27.0
mark="// A copy of the Ticketing client, which make go-client replaces."

if [ -n "$(ls -A "$dir" 2>/dev/null)" ]; then
	grep -qsxF "$mark" "$dir/go.mod" || { echo "$dir has other files: DIR must be new, empty or an earlier copy" >&2; exit 2; }
fi

export GOWORK=off GOFLAGS="-mod=readonly -buildvcs=false" # the caller's workspace and flags are for another module
module=$(go -C "$root" list -m)
packages=$(go -C "$root" list -deps -f '{{if not .Standard}}{{.ImportPath}}{{end}}' ./client/...)

# An earlier copy keeps its module path after make module, because its program imports that path.
copy_module=$module
if [ -e "$dir/go.mod" ]; then
	copy_module=$(tr -d '"\r' <"$dir/go.mod" | awk '$1 == "module" { print $2 }')
	[ -n "$copy_module" ] || { echo "$dir/go.mod has no module line: restore it, or remove the copy" >&2; exit 2; }
fi

new=$(mktemp -d)
trap 'rm -rf "$new"' EXIT
for package in $packages; do
	path=${package#"$module"/}
	mkdir -p "$new/$path"
	for file in "$root/$path"/*.go; do
		case $file in *_test.go) continue ;; esac
		sed "s|\"$module/|\"$copy_module/|" "$file" >"$new/$path/${file##*/}"
	done
done
cp "$root/LICENSE" "$new/"
printf '%s\n\nmodule %s\n\ngo %s\n' "$mark" "$copy_module" $oldest >"$new/go.mod"

mkdir -p "$dir"
cp -R "$new"/* "$dir/"
(cd -P "$dir" && find . -name '*.go' ! -name '*_test.go') | while read -r file; do
	[ -e "$new/$file" ] || rm "$dir/$file"
done
find -H "$dir/internal" -type d -empty -delete # of packages that have moved
