#!/bin/sh
# boot.sh: boots a copy of this machine with systemd, in namespaces and a control group of its own.
# It prints the pid of systemd, for nsenter, and ends the machine when its own input ends. It needs
# root. The tests of release and of internal/test/hoststest get their machines from it.
#
# What this machine has is the lower layer of the copy and is never written to:
# the old root is detached before systemd starts. /tmp, /run and /dev are new.
set -eu

# retry TIMES COMMAND...: runs the command ten times a second until it succeeds.
retry() {
	times=$1
	shift
	until "$@"; do
		[ $((times -= 1)) -gt 0 ] || { echo "gave up on $1" >&2; exit 1; }
		sleep 0.1
	done
}

is_booted() {
	pid=$(tr -d ' ' <"/proc/$parent/task/$parent/children") || exit 1 # unshare has exited
	[ "$(cat "/proc/$pid/comm" 2>/dev/null)" = systemd ] && nsenter --target "$pid" --mount --pid systemctl is-active --quiet idle.target 2>/dev/null
}

remove_cgroup() { find "$cgroup" -depth -type d -delete 2>/dev/null; }

shut_down() {
	kill -KILL "$parent" 2>/dev/null || true
	retry 600 remove_cgroup
	rmdir "$dir"
}

if [ $# = 0 ]; then
	cgroups=$(findmnt --noheadings --first-only --types cgroup2 --output TARGET) || { echo "no cgroup2 here" >&2; exit 1; }
	cgroup=$(mktemp -d "$cgroups/ticketing-test-XXXXXX")
	dir=$(mktemp -d)
	sh -c 'echo $$ >"$0/cgroup.procs" && exec "$@"' "$cgroup" \
		unshare --mount --pid --fork --kill-child --uts --ipc --net --cgroup "$0" "$dir" >&2 &
	parent=$!
	trap shut_down EXIT
	trap 'exit 1' HUP INT PIPE TERM
	retry 3000 is_booted
	echo "$pid"
	cat >/dev/null
	exit
fi

# From here on, this is the first process of the machine.
dir=$1
mount --make-rprivate /
mount -t tmpfs tmpfs "$dir"
mkdir "$dir/upper" "$dir/work" "$dir/root"
mount -t overlay overlay -o "lowerdir=/,upperdir=$dir/upper,workdir=$dir/work" "$dir/root"
cd "$dir/root"

# A server refuses to keep its locks on an overlay, so /var/lib is a small disk, with the copy's directories mounted in it.
truncate -s 16G "$dir/disk"
mkfs.ext4 -q -O ^has_journal -E nodiscard -N 8192 "$dir/disk"
mkdir "$dir/lib"
mount -o loop,noinit_itable "$dir/disk" "$dir/lib"
for old in var/lib/*/; do
	[ "$old" != var/lib/ticketing/ ] || continue
	mkdir "$dir/${old#var/}"
	mount --bind "$old" "$dir/${old#var/}"
done
mount --move "$dir/lib" var/lib

for new in tmp run var/tmp dev; do mount -t tmpfs -o mode=755 tmpfs "$new"; done
chmod 1777 tmp var/tmp
mkdir dev/pts dev/shm run/old
for device in null zero full random urandom tty; do
	: >"dev/$device"
	mount --bind "/dev/$device" "dev/$device"
done
mount -t devpts -o newinstance,ptmxmode=0666 devpts dev/pts
ln -s pts/ptmx dev/ptmx
mount -t proc proc proc
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
mount --bind -o ro proc/sys proc/sys # kernel settings are the real machine's

rm -rf "$dir/root/etc/ticketing-cli" # it names the real machine's cluster

# Nothing starts by itself but the log and, on demand, D-Bus.
find etc/systemd/system lib/systemd/system -path '*.wants/*' ! -name 'systemd-journald*' -delete
cat >etc/systemd/system/idle.target <<END
[Unit]
Description=Wait for commands
Wants=systemd-journald.socket dbus.socket
DefaultDependencies=no
END
ip link set lo up

pivot_root . run/old
cd /
umount -l run/old
exec env -i container=test PATH=/usr/sbin:/usr/bin:/sbin:/bin /lib/systemd/systemd --unit=idle.target --log-target=journal --log-level=info
