#!/bin/bash
# Builds two compressed images in /opt/guest from the Debian system in /opt/guest/root. Both contain the same files.
# The virtual size is 3 GiB for debian.qcow2 and 50 GiB for debian-sparse.qcow2.
set -eu
cd /opt/guest
# Real images contain programs that are not read during boot. Unlike random data, these files compress realistically.
mkdir root/srv/programs
cp -al /usr/lib root/srv/programs/
[ "$(du -sm root | cut -f1)" -ge 1024 ] || { echo "The image has less than 1 GiB of data." >&2; exit 1; }
rm -rf root/var/cache/apt/archives/*.deb root/var/lib/apt/lists/*
echo guest > root/etc/hostname
echo '/dev/vda2 / ext4 defaults,errors=panic 0 1' > root/etc/fstab
# The guest writes 64 MiB after its login prompt, so that a shelve has something to store.
cat > root/etc/systemd/system/work.service <<'UNIT'
[Unit]
After=multi-user.target
[Service]
ExecStart=sh -c 'sleep 3; head -c 64M /dev/urandom > /srv/work; sync; echo GUEST has written end > /dev/ttyS0'
[Install]
WantedBy=graphical.target
UNIT
systemctl -q --root root enable work.service
cat > syslinux.cfg <<CONF
default guest
label guest
kernel vmlinuz
append initrd=initrd.img root=/dev/vda2 console=ttyS0 quiet mitigations=off no_timer_check cryptomgr.notests
CONF
mkfs.fat -C -F 16 -h 2048 boot.fat $((63 * 1024)) > /dev/null
mcopy -i boot.fat root/boot/vmlinuz-* ::vmlinuz
mcopy -i boot.fat root/boot/initrd.img-* ::initrd.img
mcopy -i boot.fat syslinux.cfg ::
syslinux boot.fat

truncate -s 3G disk.raw
printf 'start=1M, size=63M, type=e, bootable\nstart=64M, type=83\n' | sfdisk -q disk.raw
dd if=/usr/lib/syslinux/mbr/mbr.bin of=disk.raw conv=notrunc status=none
dd if=boot.fat of=disk.raw bs=1M seek=1 conv=notrunc,sparse status=none
mkfs.ext4 -q -F -E offset=$((64 << 20)),nodiscard,lazy_itable_init=0,lazy_journal_init=0 -d root disk.raw 3008M
qemu-img convert -c -O qcow2 disk.raw debian.qcow2
cp debian.qcow2 debian-sparse.qcow2
qemu-img resize -q debian-sparse.qcow2 50G
