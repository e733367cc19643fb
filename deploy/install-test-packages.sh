#!/usr/bin/env bash
# Installs the dependencies of the full test suite, other than Node.js and npm, on Debian or Ubuntu:
#
#   glance-api, python3-glanceclient   a real Glance for the integration tests
#   ceph-mon, ceph-osd, python3-rbd    a real Ceph cluster, used as the Glance store
#   keystone                           a real Keystone, which resolves tokens to users and projects for Glance
#   uwsgi-core, uwsgi-plugin-python3   the application server for Keystone and Glance
#   python3-nova                       Nova's own image code, the client for which Quarry must be transparent
#   python3-{setuptools,wheel,pip}     build and install the package that contains the Nova plugin and the weigher
#   btrfs-progs                        mkfs.btrfs, for a file system with reflinks
#   xfsprogs                           mkfs.xfs, for base files that share blocks
#   util-linux-extra                   fincore, to check that transfers bypass the page cache
#   nginx-light                        a baseline file server for benchmarks, and a proxy in front of the gateway
#   qemu-utils                         qemu-img, to write qcow2 files the way Nova does
#   e2fsprogs                          mkfs.ext4, for images that contain a real file system
#   chromium                           the browser for the console tests (81 MB download, 360 MB on disk)
#   aria2                              a BitTorrent client that the load test compares with Quarry
#   prometheus                         promtool, to validate and test the alerting rules (332 MB on disk)
#   lintian, binutils                  lint the package and strip its binaries
#   rpm                                rpmbuild and rpm, for the Rocky Linux package
#   shellcheck                         lints the shell scripts in `npm run check`
#   ansible-core                       to test the role in deploy/ansible
#   systemd                            systemd-analyze
#   curl, openssl                      an independent HTTP client, and certificates for test servers
#   iproute2                           ip, tc and bridge: network namespaces with shaped links for the load test
#
# Requires root to run apt. Without these packages, `npm run test:all` skips the affected tests and lists what is missing.
# Rerunning the script installs only missing packages. It starts no services, because the tests start their own Glance.
set -euo pipefail

packages=(
  glance-api python3-glanceclient keystone uwsgi-core uwsgi-plugin-python3 python3-nova
  python3-setuptools python3-wheel python3-pip btrfs-progs nginx-light qemu-utils e2fsprogs chromium curl openssl
  prometheus lintian binutils rpm systemd ansible-core aria2 xfsprogs util-linux-extra ceph-mon ceph-osd python3-rbd
  shellcheck
)
[ $# -eq 0 ] || packages=("$@") # benchmarks/install-peers.sh passes a shorter list

is_installed() { [ "$(dpkg-query -W -f '${db:Status-Status}' "$1" 2>/dev/null)" = installed ]; }

missing=()
for package in "${packages[@]}"; do
  is_installed "$package" || missing+=("$package")
done
if [ ${#missing[@]} -eq 0 ]; then
  echo "All packages are already installed: ${packages[*]}"
  exit 0
fi

if [ "$(id -u)" -ne 0 ]; then
  echo "Missing packages: ${missing[*]}. Installing them requires root: run 'sudo $0${*:+ $*}'." >&2
  exit 1
fi

undo=
trap 'eval "$undo"' EXIT

# Debian's maintainer scripts start the services they install, unless policy-rc.d exits with 101. If the host already
# has a policy-rc.d, leave it in effect.
policy=/usr/sbin/policy-rc.d
if [ ! -e "$policy" ]; then
  printf '#!/bin/sh\nexit 101\n' >"$policy"
  chmod 755 "$policy"
  undo+="rm -f $policy;"
fi

# Indexing the new man pages takes a seventh of the installation's time, so leave it to man-db's daily job.
index_flag=/var/lib/man-db/auto-update
if [ -e "$index_flag" ]; then
  undo+="touch $index_flag;"
  rm "$index_flag"
fi

log=$(mktemp)
export DEBIAN_FRONTEND=noninteractive
echo "Installing ${missing[*]} ..."
if ! { apt-get update -q && apt-get install -y -q -o DPkg::Lock::Timeout=300 --no-install-recommends "${missing[@]}"; } >"$log" 2>&1; then
  tail -n 30 "$log" >&2
  echo "apt-get could not install ${missing[*]}. The end of its output is shown above; the full log is in $log." >&2
  exit 1
fi
rm -f "$log"
