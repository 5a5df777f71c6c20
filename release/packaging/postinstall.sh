#!/bin/sh
# After the files are there. dpkg calls it with "configure" and the version that
# was configured before, rpm with the number of installed versions.
set -e
case "$1" in
configure | 1 | 2) ;;
*) exit 0 ;;
esac

if ! command -v systemctl >/dev/null; then
	echo 'There is no systemd here. Start the server yourself: ticketing serve'
	exit 0
fi
systemd-sysusers /usr/lib/sysusers.d/ticketing.conf
# systemd would create it at the first start, but "serve --check" runs before that, as this user.
[ -e /var/lib/ticketing ] || install -d -m 700 -o ticketing -g ticketing /var/lib/ticketing
# A host may need only the client commands. With a server of its own, it would lock against itself.
if [ "$1" = 1 ] || { [ "$1" = configure ] && [ -z "$2" ]; }; then
	echo 'To run the server on this host: systemctl enable --now ticketing'
fi
[ -d /run/systemd/system ] || exit 0 # as in a container that is being built
systemctl daemon-reload
if systemctl --quiet is-active ticketing.service; then
	systemctl try-restart ticketing.service ||
		echo "ticketing does not start; the reason: journalctl -u ticketing" >&2
fi
