#!/usr/bin/env bash
# Copies this machine's essential and required packages, with their dependencies, into the empty directory $1.
# `debootstrap --variant=minbase` installs the same packages, but needs a mirror and a minute of CPU time.
# libatomic1 is added, because apt would install it along with Quarry.
set -euo pipefail
cd "$1"

packages=$(dpkg-query -W -f '${db:Status-Status}\t${Package}\t${Essential} ${Priority}\t${Pre-Depends},${Depends}\n' | awk -F'\t' '
  function add(name,  count, each, i) {
    if (!(name in needs) || name in added) return
    added[name]; print name
    count = split(needs[name], each, /, */)
    for (i = 1; i <= count; i++) { sub(/[ :].*/, "", each[i]); add(each[i]) }
  }
  $1 == "installed" { needs[$2] = $4; if ($3 ~ /yes|required/) wanted[$2] }
  END { for (name in wanted) add(name); add("libatomic1") }')

mkdir -p usr/{bin,sbin,lib,lib64} dev srv var/lib/dpkg/{info,updates} var/cache/apt/archives
ln -s usr/{bin,sbin,lib,lib64} .
dpkg-query -L $packages | grep -vE '^(/usr/share/(doc|info|locale|man|zoneinfo)/|/(bin|sbin|lib|lib64|\.)$|[^/]|$)' |
  tar -c --no-recursion --ignore-failed-read -T - | tar -x --keep-directory-symlink
dpkg-query -s $packages >var/lib/dpkg/status
cp /var/lib/dpkg/info/format var/lib/dpkg/info/
for package in $(dpkg-query -W -f '${binary:Package}\n' $packages); do
  cp "/var/lib/dpkg/info/$package.list" var/lib/dpkg/info/
done

# Create the files that the packages' installation scripts would have created.
cp -a /dev/{null,zero,random,urandom} dev/
cp usr/share/base-passwd/passwd.master etc/passwd
cp usr/share/base-passwd/group.master etc/group
chroot . sh -c 'pwconv && grpconv && ldconfig'
