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

packages=(nginx-light curl openssl aria2 iproute2 e2fsprogs qemu-utils)

is_installed() { [ "$(dpkg-query -W -f '${db:Status-Status}' "$1" 2>/dev/null)" = installed ]; }

missing=()
for package in "${packages[@]}"; do
  if [ "$package" = nginx-light ] && command -v nginx >/dev/null; then continue; fi # any nginx will do
  is_installed "$package" || missing+=("$package")
done
if [ ${#missing[@]} -eq 0 ]; then
  echo "Everything is installed: ${packages[*]}"
  exit 0
fi

if [ "$(id -u)" -ne 0 ]; then
  echo "Missing: ${missing[*]}. Only root can install them: run 'sudo $0'." >&2
  exit 1
fi

# Debian's maintainer scripts start the service they install. A policy-rc.d that says 101 forbids it; where the machine has its own, that one decides.
policy=/usr/sbin/policy-rc.d
if [ ! -e "$policy" ]; then
  printf '#!/bin/sh\nexit 101\n' >"$policy"
  chmod 755 "$policy"
  trap 'rm -f "$policy"' EXIT
fi

echo "Installing ${missing[*]} ..."
export DEBIAN_FRONTEND=noninteractive
apt-get update -q
apt-get install -y -q -o DPkg::Lock::Timeout=300 --no-install-recommends "${missing[@]}"
