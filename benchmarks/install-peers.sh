#!/usr/bin/env bash
# Installs what `npm run bench` and `npm run storm` need on Debian or Ubuntu:
#
#   nginx, curl, openssl   HTTPS from a server to a client
#   aria2                  BitTorrent
#   qemu-utils             qemu-img, which makes the disks of instances
#   iproute2, e2fsprogs    network namespaces and traffic control; a file system for the disk image
#
# Needs root. No service is started: the programs start their own nginx on a loopback port.
set -euo pipefail

packages=(curl openssl aria2 iproute2 e2fsprogs qemu-utils)
command -v nginx >/dev/null || packages+=(nginx-light) # any nginx will do
exec "$(dirname "$0")/../deploy/install-test-packages.sh" "${packages[@]}"
