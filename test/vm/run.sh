#!/usr/bin/env bash
# Boots Debian's kernel in a VM, installs Quarry from this checkout, and runs checks. See README.md.
set -euo pipefail
HERE=$(dirname "$(readlink -f "$0")")
VM=${QUARRY_VM:-/var/tmp/quarry-vm}
TREE=$VM/tree SHARE=$VM/share
ALL=(units apparmor-default healthy-host apparmor-lazy apparmor-snapshot fuse-recovers nfs-instances no-acls)
PACKAGES='systemd-sysv udev dbus kmod iproute2 procps busybox-static apparmor acl python3 nfs-kernel-server
  libvirt-daemon-system libvirt-clients qemu-system-x86 qemu-utils libatomic1'
MODULES='virtio_pci virtio_blk crc32c_generic ext4 9pnet_virtio 9p'

usage() {
  cat <<TEXT
Usage: npm run test:vm -- [OPTION...] [CHECK...]

Requires root, debootstrap and qemu-system-x86. Runs all checks by default: ${ALL[*]}

  --keep            leave the VM running at the end
  --no-landlock     boot a kernel without Landlock, as on RHEL before 9.6
  --more CHECK...   run more checks in the running VM
  --on COMMAND      run a command in the running VM
  --stop            stop the running VM

QUARRY_VM   directory for all files and logs ($VM)
TEXT
}

is_running() { [ -e "$VM/pid" ] && grep -qas "$VM/disk" "/proc/$(cat "$VM/pid" 2> /dev/null)/cmdline"; }
stop() { ! is_running || kill "$(cat "$VM/pid")"; while is_running; do sleep 0.2; done; rm -f "$VM/pid" "$VM/disk"; }

# in_tree COMMAND...: runs a command in a chroot of the tree. No mount outlives the command.
in_tree() {
  unshare --mount --pid --fork sh -ec 'mount -t proc proc "$0/proc"; mount --rbind /dev "$0/dev"; exec chroot "$0" "$@"' \
    "$TREE" env DEBIAN_FRONTEND=noninteractive LC_ALL=C "$@"
}

# Builds a Debian 12 tree. The kernel is unpacked instead of installed, because QEMU boots it without a boot loader.
build_tree() {
  rm -rf --one-file-system "$TREE"
  unshare --mount --pid --fork debootstrap --variant=minbase bookworm "$TREE"
  printf '%s\n' 'Acquire::Check-Valid-Until "false";' 'Acquire::Check-Date "false";' 'Acquire::Languages "none";' \
    'APT::Install-Recommends "false";' 'DPkg::Options:: "--force-unsafe-io";' > "$TREE/etc/apt/apt.conf.d/vm"
  printf 'path-exclude=/usr/share/%s/*\n' doc man locale > "$TREE/etc/dpkg/dpkg.cfg.d/vm"
  printf '#!/bin/sh\nexit 101\n' | install /dev/stdin "$TREE/usr/sbin/policy-rc.d"
  cp /etc/hosts "$TREE/etc/hosts"
  in_tree apt-get update
  in_tree apt-get install -y $PACKAGES
  in_tree sh -ec 'cd /tmp; apt-get download $(apt-cache depends linux-image-amd64 | sed -n "s/.*Depends: //p")
    dpkg-deb --fsys-tarfile linux-image-*.deb | tar -x --keep-directory-symlink -C / --wildcards --exclude="*/sound" \
      --exclude="*/drivers/gpu" --exclude="*/drivers/media" --exclude="*/drivers/net/*/*" ./boot ./lib
    depmod "$(ls /lib/modules)"; rm linux-image-*.deb; apt-get clean; rm /usr/bin/qemu-system-i386'
  touch "$VM/tree.done"
}

build_initrd() {
  local work=$VM/initrd.d module
  rm -rf "$work"; mkdir -p "$work"/{dev,root}
  cp "$TREE/bin/busybox" "$work/"
  {
    echo '#!/busybox sh'
    in_tree modprobe -a -S "$(ls "$TREE/lib/modules")" --show-depends $MODULES | awk '$1 == "insmod" && !seen[$2]++ { print $2 }' |
      while read -r module; do cp "$TREE$module" "$work/"; echo "/busybox insmod /${module##*/}"; done
    echo '/busybox mount -t devtmpfs dev /dev && /busybox mount -t ext4 /dev/vda /root && exec /busybox switch_root /root /sbin/init'
  } > "$work/init"
  chmod +x "$work/init"
  (cd "$work" && find . | ./busybox cpio -o -H newc > "$VM/initrd")
}

# The emulated VM is slow, so all setup that does not need the VM's kernel is done here, before it boots.
build_disk() {
  rm -rf "$SHARE" "$VM/disk"; mkdir -p "$SHARE/jobs" "$SHARE/images"
  cp -r "$HERE/inside" "$SHARE/"
  rm -rf "$VM/package"; mkdir "$VM/package"
  node "$HERE/../../tools/run.mjs" deb "$VM/package" --fast
  mv "$VM"/package/*.deb "$TREE/tmp/quarry.deb"
  cp -r "$HERE/inside" "$TREE/tmp/"
  in_tree bash /tmp/inside/prepare.sh
  mkfs.ext4 -q -d "$TREE" "$VM/disk" 8G
  build_initrd
}

# The VM's clock counts instructions, so load on the host cannot cause timeouts in the VM. The VM has no NIC.
boot() {
  qemu-system-x86_64 -accel tcg,tb-size=1024 -icount shift=1 -rtc clock=vm -cpu Westmere -m 3072 -nodefaults -display none \
    -kernel "$TREE"/boot/vmlinuz-* -initrd "$VM/initrd" -append "console=ttyS0 quiet mitigations=off cryptomgr.notests $1" \
    -drive "file=$VM/disk,format=raw,if=virtio,cache=unsafe" -device virtio-rng-pci -serial "file:$VM/console.log" \
    -virtfs "local,path=$SHARE,mount_tag=share,security_model=none" -daemonize -pidfile "$VM/pid"
}

# on COMMAND: runs a command as root in the VM, with the functions from inside/lib.sh available.
on() {
  local job=$SHARE/jobs/$EPOCHREALTIME
  cp -r "$HERE/inside" "$SHARE/"
  printf '. /share/inside/lib.sh\n%s\n' "$*" > "$job.new"
  : > "$job.out"
  mv "$job.new" "$job.sh"
  (while [ ! -s "$job.status" ] && is_running; do sleep 1; done) &
  tail -n +1 -f --pid $! "$job.out"
  [ "$(cat "$job.status")" = 0 ]
}

run_checks() {
  local check failed=0
  for check in "$@"; do
    echo "== $check"
    on ". /share/inside/checks/$check.sh; exit \$FAILED" | tee "$VM/$check.log" || failed=$((failed + 1))
  done
  printf '\n%s passed, %s failed\n' $(($# - failed)) "$failed"
  [ "$failed" = 0 ]
}

keep= options=
while [[ ${1:-} == --* ]]; do
  case $1 in
    --keep) keep=1 ;;
    --no-landlock) options=lsm=yama,apparmor ;;
    --stop) stop; exit ;;
    --on) on "${@:2}"; exit ;;
    --more) run_checks "${@:2}"; exit ;;
    --help) usage; exit ;;
    *) usage >&2; exit 2 ;;
  esac
  shift
done
for check in "$@"; do
  [ -e "$HERE/inside/checks/$check.sh" ] || { echo "Unknown check \"$check\". Use --help to list the checks." >&2; exit 2; }
done
for program in debootstrap qemu-system-x86_64 mkfs.ext4; do
  command -v $program > /dev/null || { echo "These tests require root and the following packages: apt install debootstrap qemu-system-x86" >&2; exit 2; }
done
mkdir -p "$VM"
stop
echo "Building the VM. The log is in $VM/build.log."
{ [ -e "$VM/tree.done" ] || build_tree; build_disk; } > "$VM/build.log" 2>&1
[ -n "$keep" ] || trap stop EXIT
boot "$options"
echo "== install"
on '. /share/inside/install.sh' | tee "$VM/install.log"
[ $# -gt 0 ] || set -- "${ALL[@]}"
run_checks "$@"
