#!/usr/bin/env bash
# Installs the dependencies of `npm run bench` and `npm run storm` on Debian or Ubuntu:
#
#   nginx, curl, openssl   the HTTPS client/server baseline
#   aria2                  the BitTorrent baseline
#   b3sum                  the baseline for hashing
#   duperemove, xfsprogs   the baseline for deduplicating files, and their file system
#   rsync, zstd            the baselines for transferring a snapshot
#   debootstrap            builds a real Debian image
#   qemu-utils             qemu-img, which creates instance disks
#   iproute2, e2fsprogs    network namespaces and traffic control; a file system for the disk image
#
# Requires root. No service is started, because the benchmarks run their own nginx on a loopback port.
set -euo pipefail

packages=(curl openssl aria2 b3sum duperemove xfsprogs rsync zstd debootstrap iproute2 e2fsprogs qemu-utils)
command -v nginx >/dev/null || packages+=(nginx-light) # any nginx variant works
exec "$(dirname "$0")/../deploy/install-test-packages.sh" "${packages[@]}"
