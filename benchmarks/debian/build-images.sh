#!/usr/bin/env bash
# build-images.sh DIRECTORY: builds a Debian 12 base image and three snapshots of it, as uncompressed qcow2 files in
# DIRECTORY/images. Each snapshot is the base image after running real programs in a chroot on its ext4 file system.
# Requires root. Run it in new mount and PID namespaces, so that no mount or process outlives it.
set -euo pipefail
cd "$1"
mkdir images mnt
export DEBIAN_FRONTEND=noninteractive LC_ALL=C TMPDIR=/tmp

install_packages() {
  chroot mnt apt-get -o Acquire::Check-Valid-Until=false update
  chroot mnt apt-get -y --no-install-recommends -o Dpkg::Options::=--force-unsafe-io install "$@"
  chroot mnt apt-get clean
}

build_base() {
  debootstrap --variant=minbase --include=openssh-server,python3,sudo,curl,systemd-sysv,linux-image-cloud-amd64 \
    bookworm root
  rm root/var/cache/apt/archives/*.deb root/etc/ssh/ssh_host_*
  cp /etc/hosts root/etc/
  install <(printf '#!/bin/sh\nexit 101\n') root/usr/sbin/policy-rc.d # Prevents packages from starting services.
  mkfs.ext4 -q -d root base.raw 3G
  rm -rf --one-file-system root
  qemu-img convert -O qcow2 base.raw images/base.qcow2
}

# build_snapshot NAME [COMMAND...]: repeats what cloud-init does on a first boot, and then runs the command.
build_snapshot() {
  cp --sparse=always base.raw disk.raw
  mount -o loop disk.raw mnt
  mount -t proc proc mnt/proc
  mount --bind /dev mnt/dev
  echo "$1" > mnt/etc/hostname
  chroot mnt ssh-keygen -A
  chroot mnt useradd --create-home debian
  "${@:2}"
  umount mnt/dev mnt/proc mnt
  qemu-img convert -O qcow2 disk.raw "images/$1.qcow2"
  rm disk.raw
}

# The rows are lines of Debian's package lists, which compress like real text.
load_database() {
  install_packages postgresql
  chroot mnt sh -es <<'SH'
cd /
echo "listen_addresses = ''" >> /etc/postgresql/15/main/postgresql.conf
pg_conftool set dynamic_shared_memory_type mmap
pg_ctlcluster 15 main start
runuser -u postgres -- psql -c 'create table t (id serial primary key, created timestamptz default clock_timestamp(), line text)'
/usr/lib/apt/apt-helper cat-file /var/lib/apt/lists/*Packages* | tr -cd '\n -[]-~' | head -n 1000000 |
  runuser -u postgres -- psql -c 'copy t (line) from stdin'
pg_ctlcluster 15 main stop
SH
}

build_base
build_snapshot first-boot
build_snapshot packages install_packages build-essential git
build_snapshot database load_database
rm base.raw
