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
[ "$(id -u)" = 0 ] || fail "only root can run a check as the service's user"

show() { systemctl show -P "$1" ticketing; }
[ "$(show LoadState)" = loaded ] || fail "ticketing.service is masked, or is not installed"
[ "$(show NeedDaemonReload)" = no ] || fail "the unit has changed: run systemctl daemon-reload first"

# The settings are those of the unit and its drop-ins. systemctl escapes $ and ` for a shell, which systemd-run
# refuses, and shows a file as "PATH (ignore_errors=yes)".
set -- -p "Environment=$(show Environment | sed -E 's/(\\\\)|\\([$`])/\1\2/g')"
while read -r file; do
	set -- "$@" -p "EnvironmentFile=$file"
done <<END
$(show EnvironmentFiles | sed -E 's/(.*) \(ignore_errors=yes\)$/-\1/; s/ \(ignore_errors=no\)$//')
END

# StateDirectory gives a fresh volume to the user, as the service's start does.
status=0
systemd-run --quiet --pipe --collect -p User="$(show User)" -p Group="$(show Group)" "$@" \
	-p StateDirectory=ticketing -p StateDirectoryMode=0700 -p LimitNOFILE="$(show LimitNOFILE)" \
	-p ProtectSystem=strict -p ProtectHome=yes -p PrivateTmp=yes \
	-p ReadOnlyPaths='/tmp /var/tmp -/dev/shm' -p ReadWritePaths="/var/lib/ticketing $(show ReadWritePaths)" \
	"$binary" serve --check || status=$?

cannot_execute=203 # systemd's exit code, which comes without a message
[ "$status" != "$cannot_execute" ] ||
	fail "the service cannot run $binary: it must be for this architecture, and where all users can read it, such as in /opt, and not in /tmp or a home directory"
exit "$status"
