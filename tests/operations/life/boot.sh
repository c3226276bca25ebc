#!/bin/sh
# Becomes the init process of a host: sh boot.sh FOLDER NAME. It runs in new namespaces, on an overlay of this machine's
# file system. FOLDER/files is copied over that. Only journald and sshd start, so no unit touches the real machine.
set -eu
folder=$1 name=$2
hostname "$name"
ip link set lo up

cd "$folder"
mkdir disk
mount -t tmpfs tmpfs disk
mkdir disk/upper disk/work disk/root
mount -t overlay overlay -o lowerdir=/,upperdir=disk/upper,workdir=disk/work disk/root
cd disk/root
for empty in dev run root home etc/systemd/system usr/local/bin; do mount -t tmpfs -o mode=755 tmpfs $empty; done
mount -t tmpfs -o mode=1777 tmpfs tmp
mount -t proc proc proc
mount --bind -o ro proc/sys proc/sys
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
for device in null zero full random urandom tty; do cp -a /dev/$device dev/; done
mkdir dev/pts
mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
ln -s pts/ptmx dev/ptmx
ln -s /proc/self/fd dev/fd

units=lib/systemd/system
mount -t tmpfs tmpfs $units
mount -t tmpfs tmpfs lib/systemd/system-generators
for unit in sysinit basic multi-user network-online sockets; do printf '[Unit]\n' >$units/$unit.target; done
cp /$units/systemd-journald.service /$units/systemd-journald.socket /$units/systemd-journald-dev-log.socket $units
printf '[Service]\nRuntimeDirectory=sshd\nKillMode=process\nExecStart=/usr/sbin/sshd -D -f /etc/ssh/host.conf\n' >$units/sshd.service
printf 'Wants=systemd-journald.service sshd.service\n' >>$units/multi-user.target
echo "$name" >etc/hostname
: >etc/machine-id
cp -R --remove-destination "$folder/files/." .

mkdir .old
pivot_root . .old
umount -l .old
echo ready
exec env -i container=carillon-test /lib/systemd/systemd --system --unit=multi-user.target --log-target=journal >/dev/null 2>&1
