#!/bin/sh
# ticketing-check [BINARY]: validates the settings of ticketing.service, also while that runs. Run it as root.
#
# systemd reads the settings otherwise than a shell does, and the service sees fewer files than root. So systemd
# runs "serve --check", with the service's user, settings and sandbox.
set -eu

fail() {
	echo "ticketing-check: $1" >&2
	exit 2
}

usage="usage: ticketing-check [BINARY], where BINARY replaces the installed ticketing"
[ $# -le 1 ] || fail "$usage"
binary=${1:-ticketing}
case $binary in -*) fail "$usage" ;; esac
[ "$(id -u)" = 0 ] || fail "only root can run a check as the user ticketing"
writable=$(systemctl show -P ReadWritePaths ticketing)

# StateDirectory gives a fresh volume to the user, as the service's start does.
exec systemd-run --quiet --pipe --collect --uid=ticketing \
	-E STATE_DIR=/var/lib/ticketing -p EnvironmentFile=-/etc/ticketing/ticketing.env \
	-p StateDirectory=ticketing -p StateDirectoryMode=0700 -p LimitNOFILE=18000 \
	-p ProtectSystem=strict -p ProtectHome=yes -p PrivateTmp=yes \
	-p ReadOnlyPaths='/tmp /var/tmp -/dev/shm' -p ReadWritePaths="/var/lib/ticketing $writable" \
	"$binary" serve --check
