#!/usr/bin/env bash
# boot.sh ROOT SHARED: sets up a host's mounts and execs its systemd. The caller must have created new namespaces.
# All mounts are in the host's mount namespace, so they disappear when its last process exits.
set -eu
mount --bind "$1" "$1"
cd "$1"
mount -t proc proc proc
mount --bind proc/sys proc/sys
mount -o remount,bind,ro proc/sys
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
mount -t tmpfs -o mode=755 tmpfs dev
mount -t tmpfs -o mode=755 tmpfs run
cp -a /dev/{null,zero,full,random,urandom,tty,fuse} dev/
mkdir -p dev/pts dev/shm shared
mount -t devpts -o newinstance,ptmxmode=666,mode=620,gid=5 devpts dev/pts
ln -s pts/ptmx dev/ptmx
mount --bind "$2" shared

if [ -e "$1.xfs" ]; then
  owner=$(stat -c %u:%g var/lib/nova/instances)
  mkdir -p srv/xfs
  mount -o loop "$1.xfs" srv/xfs
  for directory in nova/instances quarry; do
    mkdir -p "srv/xfs/$directory" "var/lib/$directory"
    mount --bind "srv/xfs/$directory" "var/lib/$directory"
  done
  chown "$owner" var/lib/nova/instances
fi

pivot_root . mnt
umount -l /mnt
mount --make-rshared /
exec setpriv --bounding-set -sys_module,-sys_time,-sys_rawio,-syslog env -i container=other /lib/systemd/systemd
