#!/usr/bin/env bash
# module.sh PATH: renames the Go module in the files that Git tracks. For a path on GitHub, it also makes
# the manual and the manifests install by the names of names.sh. It can run again, with the same path or another.
set -euo pipefail
unset CDPATH
export LC_ALL=C
cd "$(dirname "$0")/.."
module=${1:-}

refuse() {
	echo "invalid module path \"$module\": $1, as in: make module MODULE=github.com/OWNER/ticketing" >&2
	exit 2
}

check_path() {
	local host='[a-z0-9][a-z0-9-]*(\.[a-z0-9-]+)+'
	local name='[A-Za-z0-9]+(([._]|-+)[A-Za-z0-9]+)*' # valid for both Go and image registries
	[[ $module != *://* ]] || refuse "must not start with ${module%%://*}://"
	[[ $module =~ ^$host(/$name)*$ ]] || refuse "must be a lowercase host name and a path of letters and digits, joined by . _ or -"
	[[ ! $module =~ /v(0[0-9]*|1|[0-9]+\.[0-9.]*)$ ]] || refuse "a version suffix must be /v2 or a higher integer, or absent"
	if [[ $module/ == github.com/* ]]; then
		[[ $module =~ ^github\.com/[A-Za-z0-9-]+/$name(/v[0-9]+)?$ ]] || refuse "must name an owner and a repository"
		[[ $module/ != *.git/* ]] || refuse "must not have the suffix .git"
	fi
}

rename_module() {
	local old major=0
	old=$(sed -n 's/^module //p' go.mod)
	if [[ $module =~ /v([0-9]+)$ ]]; then
		major=${BASH_REMATCH[1]}
	fi
	# Binary files and the changelog keep the old path. So do URLs, and longer names that contain it.
	git grep -Ilz --fixed-strings "$old" -- ':!CHANGELOG.md' |
		xargs -0 sed -Ei \
			-e "s#(^|[^[:alnum:]_./-])${old//./\\.}(\.?([^[:alnum:]_.-]|$))#\1$module\2#g" \
			-e "s#(${module}[ @]v)[0-9]+\.0\.0\b#\1$major.0.0#g"
	# The new path may sort elsewhere among a file's imports.
	git grep -lz --fixed-strings "$module" -- '*.go' | xargs -0 "$gofmt" -w
}

# A page hides what is true only of a published project in lines of the form <!-- published: TEXT -->.
# These have placeholders in the form of the real names, so the same edits serve the first rename and later ones.
write_published_names() {
	local image group
	image=$(release/names.sh image)
	group=$(release/names.sh group)
	sed -Ei "s#image: ticketing:#image: $image:#" deploy/kubernetes/*.yaml
	sed -Ei "s#--from=ticketing:#--from=$image:#" docs/guide/containers.md
	sed -Ei -e "s#make -C \S+ dist#docker pull $image#" -e "s#docker load .*#docker tag $image ticketing#" deploy/cluster/compose.yaml
	sed -Ei \
		-e 's#^( *)<!-- published: (.*) -->$#\1\2#' \
		-e "s#https://github\.com/[^/ ]+/[^/ ]+/releases\)#$repository/releases)#g" \
		-e "s#ghcr\.io/[[:alnum:]-]+/[[:alnum:]_.-]+#$image#g" \
		-e "s#io\.github\.[[:alnum:]-]+:ticketing-#$group:ticketing-#g" \
		README.md clients/{java,python,typescript}/README.md docs/guide/{containers,go}.md docs/operating/{install,kubernetes}.md \
		deploy/kubernetes/*.yaml deploy/cluster/compose.yaml
}

check_path
git ls-files --error-unmatch go.mod >/dev/null || { echo "run this in a clone: it edits the files that Git tracks" >&2; exit 1; }
gofmt=$(go env GOROOT)/bin/gofmt
rename_module
echo "Go module:   $module"

repository=$(release/names.sh repository)
if [ -z "$repository" ]; then
	echo "The path is not on github.com, so no image name, Maven group or links follow from it."
	exit
fi
write_published_names
echo "repository:  $repository"
echo "image:       $(release/names.sh image)"
echo "Maven group: $(release/names.sh group)"
