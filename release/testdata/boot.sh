#!/bin/sh
# boot.sh DIR: become systemd, as the first process of a machine that is a copy of
# this one. packages_test.go and internal/test/hoststest run it in new namespaces.
#
# What this machine has is the lower layer of the copy and is never written to:
# the old root is detached before systemd starts. /tmp, /run and /dev are new.
set -eu
dir=$1
mount --make-rprivate /
mount -t tmpfs tmpfs "$dir"
mkdir "$dir/upper" "$dir/work" "$dir/root"
mount -t overlay overlay -o "lowerdir=/,upperdir=$dir/upper,workdir=$dir/work" "$dir/root"
cd "$dir/root"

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

# Nothing starts by itself but the log.
find etc/systemd/system lib/systemd/system -path '*.wants/*' ! -name 'systemd-journald*' -delete
cat >etc/systemd/system/idle.target <<END
[Unit]
Description=Wait for commands
Wants=systemd-journald.socket
DefaultDependencies=no
END
ip link set lo up

pivot_root . run/old
cd /
umount -l run/old
exec env -i container=test PATH=/usr/sbin:/usr/bin:/sbin:/bin /lib/systemd/systemd --unit=idle.target --log-target=journal --log-level=info
