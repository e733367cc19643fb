#!/usr/bin/env bash
# Installs Debian sid's Nova and qemu-img in the directory $1, so that the tests can run a current Nova:
#
#   test/openstack/build-sid-nova.sh /var/tmp/sid
#   QUARRY_NOVA=/var/tmp/sid npm test -- nova-oracle
#
# Requires root, debootstrap and 1 GB. Rerunning the script upgrades the directory.
set -euo pipefail
tree=$(realpath -m "${1:?Usage: $0 DIRECTORY}")

# The namespaces take the mounts and processes of the installation with them when it ends.
isolated() { DEBIAN_FRONTEND=noninteractive unshare --mount --pid --fork "$@"; }
in_tree() { isolated --root "$tree" --mount-proc "$@"; }

if [ ! -e "$tree/etc/apt/apt.conf.d/tests" ]; then
  isolated debootstrap --variant=minbase sid "$tree"
  printf '#!/bin/sh\nexit 101\n' | install /dev/stdin "$tree/usr/sbin/policy-rc.d"
  printf 'path-exclude=/usr/share/%s/*\n' doc man locale >"$tree/etc/dpkg/dpkg.cfg.d/tests"
  cp /etc/hosts "$tree/etc/hosts"
  printf '%s\n' 'Acquire::Check-Valid-Until "false";' 'Acquire::Languages "none";' 'APT::Install-Recommends "false";' \
    'DPkg::Options:: "--force-unsafe-io";' >"$tree/etc/apt/apt.conf.d/tests"
fi
in_tree apt-get update
in_tree apt-get install -y python3-nova qemu-utils
in_tree apt-get clean

# Nova has to see the tests' files and mounts, so the programs run on sid's libraries without a chroot. Python derives
# its prefix and sys.executable from argv[0].
loader=$(find "$tree/usr/lib" -maxdepth 2 -name 'ld-linux*.so.*' -type f)
mkdir -p "$tree/usr/launchers"
for program in python3 qemu-img; do
  printf '#!/bin/bash\nexec %q --library-path %q --argv0 %q %q "$@"\n' "$loader" "${loader%/*}" \
    "$tree/usr/launchers/$program" "$tree/usr/bin/$program" | install /dev/stdin "$tree/usr/launchers/$program"
done
in_tree dpkg-query -W python3-nova qemu-utils
