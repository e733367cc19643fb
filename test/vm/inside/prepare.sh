# Runs in the tree before the VM boots. Creates a compute host's users and directories and the test images, and installs
# the package.
set -eu
getent passwd nova || useradd --system --uid 64060 --user-group --home-dir /var/lib/nova nova
getent passwd glance || useradd --system --uid 64061 --user-group --home-dir /var/lib/glance glance
install -d -o nova -g nova /var/lib/nova /var/lib/nova/instances /srv/instances
install -d -o glance -g glance -m 0750 /var/lib/glance /srv/glance
mkdir -p /etc/nova /share /etc/nfs.conf.d /images
printf '[DEFAULT]\nhost = vm\nreserved_host_disk_mb = 2048\ninstances_path = /var/lib/nova/instances\n[glance]\nendpoint_override = http://127.0.0.1:9292\n' > /etc/nova/nova.conf
echo vm > /etc/hostname
printf '127.0.0.1 localhost\n10.9.0.1 vm\n' > /etc/hosts
printf '/srv/%s 10.9.0.1(rw,root_squash,no_subtree_check)\n' instances > /etc/exports
printf '[nfsd]\ngrace-time=10\nlease-time=10\n' > /etc/nfs.conf.d/short-grace.conf
echo 'share /share 9p trans=virtio,version=9p2000.L,msize=262144 0 0' > /etc/fstab
echo 'security_require_confined = 1' >> /etc/libvirt/qemu.conf
: > /etc/default/libvirtd
systemctl disable libvirtd.service libvirt-guests.service
systemctl mask apt-daily.timer apt-daily-upgrade.timer dpkg-db-backup.timer e2scrub_all.timer e2scrub_reap.service \
  fstrim.timer logrotate.timer getty.target nfs-blkmap.service

cat > /etc/systemd/system/jobs.service <<'UNIT'
[Unit]
RequiresMountsFor=/share
[Service]
ExecStart=/bin/bash /share/inside/jobs.sh
[Install]
WantedBy=multi-user.target
UNIT
systemctl enable jobs.service

# image NAME OPTION...: creates a 32 MiB disk that starts with 4 MiB of unique data, half of which is compressible.
image() {
  { head -c 1M /dev/urandom | base64; head -c 4M /dev/urandom; } | head -c 4M > "/images/$1.raw" || true
  truncate -s 32M "/images/$1.raw"
  qemu-img convert -f raw -O qcow2 "${@:2}" "/images/$1.raw" "/images/$1"
}
image compressed -c
for name in base lazy snapshot nfs no-acls; do image $name; done

dpkg --install /tmp/quarry.deb
rm -r /tmp/quarry.deb /tmp/inside
