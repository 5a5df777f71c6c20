#!/bin/sh
# Builds what a release publishes into dist/: archives, packages, a container
# image, the clients, the manual, a bill of materials, and the checksums of all of them.
#
# version.sh gives the version. The same commit and the same tools give the same files, byte for byte.
set -eu
cd "$(dirname "$0")/.."
[ -d .git ] || { echo "run this in a clone: without it, or in a worktree, Go finds no version" >&2; exit 1; }

# The standard library is linked in, so its advisories are ours. go.mod has the oldest Go that works.
patched=go1.27.5
toolchain=$(go env GOVERSION)
[ "$(printf '%s\n' $patched "$toolchain" | sort -V | head -n 1)" = $patched ] ||
	{ echo "a release needs $patched or newer for its security fixes, and this is $toolchain: set GOTOOLCHAIN=$patched" >&2; exit 1; }

version=$(release/version.sh)
dist=$PWD/dist
work=$dist/parts # removed at the end
rm -rf "$dist"
mkdir -p "$work/tools"

# A user's flags would change the result.
export GOFLAGS=-trimpath CGO_ENABLED=0
SOURCE_DATE_EPOCH=$(git log -1 --format=%ct)
export SOURCE_DATE_EPOCH
umask 022

# pack NAME: archives the directory of that name in $work.
pack() {
	tar -C "$work" --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" -cf - "$1" | gzip -9n >"$dist/$1.tar.gz"
}

echo "manual"
release/manual/pages.sh "$work/pages"
if release/manual/site.sh "$work/ticketing_${version}_manual"; then
	pack "ticketing_${version}_manual"
else
	[ $? = 127 ] || exit 1
	.ci/skip "the manual as a site: a tool is not installed"
fi

echo "tools"
go -C release build -o "$work/tools/" github.com/goreleaser/nfpm/v2/cmd/nfpm github.com/google/go-licenses/v2 \
	github.com/CycloneDX/cyclonedx-gomod/cmd/cyclonedx-gomod ./image

# On other systems than Linux, the server is for development only.
platforms="linux_amd64 linux_arm64 darwin_amd64 darwin_arm64 windows_amd64"
for platform in $platforms; do
	echo "ticketing for $platform"
	mkdir "$work/$platform"
	GOOS=${platform%_*} GOARCH=${platform#*_} go build -buildvcs=auto -ldflags="-s -w -X main.releaseVersion=v$version" -o "$work/$platform/" ./cmd/ticketing
done
host=$work/$(go env GOHOSTOS)_$(go env GOHOSTARCH)/ticketing

echo "licences, manual page and completions of $version"
GOROOT=$(go env GOROOT) "$work/tools/go-licenses" save ./cmd/ticketing --ignore "$(go list -m)" --save_path "$work/licences" 2>"$work/go-licenses.log" ||
	{ cat "$work/go-licenses.log" >&2; exit 1; }
mkdir "$work/common"
cp LICENSE "$work/common/"
(
	echo "Ticketing contains the Go standard library and the modules below. Their licences:"
	echo; echo "==== Go"; echo; cat "$(go env GOROOT)/LICENSE"
	cd "$work/licences"
	find . -type f | LC_ALL=C sort | while read -r file; do
		echo; echo "==== ${file#./}"; echo; cat "$file"
	done
) >"$work/common/THIRD-PARTY-LICENSES"
"$host" man >"$work/common/ticketing.1"
gzip -9n <"$work/common/ticketing.1" >"$work/ticketing.1.gz"
cp cmd/ticketing/completions/* "$work/common/"

for platform in $platforms; do
	echo "archive for $platform"
	name=ticketing_${version}_$platform
	mkdir "$work/$name"
	cp -R "$work/pages/"* "$work/$name/"
	cp "$work/common/"* "$work/$platform/"* "$work/$name/"
	pack "$name"
done

for arch in amd64 arm64; do
	echo "packages for $arch"
	for packager in deb rpm; do
		VERSION=$version ARCH=$arch "$work/tools/nfpm" package -f release/packaging/nfpm.yaml -p $packager -t "$dist/" >/dev/null
	done
done

echo "container image"
"$work/tools/image" -out "$work/image" -version "$version" -licences "$work/common" "$work/linux_amd64/ticketing" "$work/linux_arm64/ticketing"
tar -C "$work/image" --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" -cf "$dist/ticketing_${version}_image.tar" .

release/clients.sh "$work/clients" "$dist"

echo "bill of materials"
"$work/tools/cyclonedx-gomod" bin -json -std -noserial -notimestamp -version "v$version" \
	-output "$dist/ticketing_${version}_sbom.cdx.json" "$work/linux_amd64/ticketing" 2>"$work/sbom.log" || { cat "$work/sbom.log" >&2; exit 1; }

rm -rf "$work"
cd "$dist"
sha256sum ticketing* >SHA256SUMS
ls -l
