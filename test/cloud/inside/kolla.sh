#!/bin/bash
# Moves nova-compute, libvirt and Nova's sshd into containers, the way Kolla-Ansible runs them: Nova's files are in a
# named volume, the nova user does not exist on the host, and nova-compute runs a recursive chown on every start. The
# systemd units keep their names.
set -eu
. /shared/inside/common.sh
ROOT=/opt/kolla
VOLUME=/var/lib/containers/storage/volumes/nova_compute/_data
NOVA_ID=42436

cat > /etc/containers/storage.conf <<TOML
[storage]
driver = "overlay"
runroot = "/run/containers/storage"
graphroot = "/var/lib/containers/storage"
[storage.options]
additionalimagestores = ["/shared/images"]
TOML
# This host's cgroup has no controllers.
printf '[containers]\npids_limit = 0\ndefault_sysctls = []\ndefault_ulimits = []\n' > /etc/containers/containers.conf

settings /etc/nova/nova.conf <<INI
[glance]
api_servers = https://controller:9292
[libvirt]
connection_uri = qemu+tcp://127.0.0.1/system
INI
# Guests outlive the libvirt container, so their console logs must not depend on it.
printf 'user = "nova"\ngroup = "nova"\nstdio_handler = "file"\n' >> /etc/libvirt/qemu.conf
# This hook moves each guest out of the container's cgroup, as libvirt would if cgroup controllers were available.
install -D /dev/stdin /etc/libvirt/hooks/qemu <<'SCRIPT'
#!/bin/sh
[ "$2" = started ] || exit 0
mkdir -p /sys/fs/cgroup/guests
cat "/run/libvirt/qemu/$1.pid" > /sys/fs/cgroup/guests/cgroup.procs
SCRIPT
printf 'listen_tls = 0\nlisten_tcp = 1\nauth_unix_rw = "none"\n' >> /etc/libvirt/libvirtd.conf

mkdir -p $ROOT/{dev,proc,run,sys,var/lib} /etc/kolla /run/sshd
install -d -m 1777 $ROOT/tmp $ROOT/var/tmp
cp -al /usr /bin /sbin /lib /lib64 $ROOT/
cp -a /etc $ROOT/
sed -i -E "s/^nova:x:[0-9]+:[0-9]+:/nova:x:$NOVA_ID:$NOVA_ID:/" $ROOT/etc/passwd
sed -i -E "s/^nova:x:[0-9]+:/nova:x:$NOVA_ID:/" $ROOT/etc/group
echo 'nova ALL = (root) NOPASSWD: /usr/bin/chown' > $ROOT/etc/sudoers.d/chown
mv /etc/nova /etc/kolla/nova
chgrp -R $NOVA_ID /etc/kolla/nova
podman volume create nova_compute
cp -a /var/lib/nova/. $VOLUME
chown -R $NOVA_ID:$NOVA_ID $VOLUME /var/log/nova
rm -r /var/lib/nova
userdel nova
# Only the scenarios use this symlink. It is relative so that it also resolves from outside the host.
ln -s "${VOLUME#/var/lib/}" /var/lib/nova

# container UNIT NAME OPTIONS COMMAND: writes a unit that runs a container. A scenario can override the unit's
# environment variables with a drop-in.
container() {
  cat > "/etc/systemd/system/$1.service" <<UNIT
[Unit]
After=quarry-fuse.service quarry-writer.service
[Service]
Environment="LAZY_VOLUME=--volume $VOLUME/instances:/var/lib/nova/instances:rslave" MORE_OPTIONS=
ExecStart=podman run --rm --replace --name $2 --cgroups split --log-driver passthrough --network host --uts host \
  --volume /run:/run --volume /shared:/shared --volume nova_compute:/var/lib/nova \$LAZY_VOLUME $3 \$MORE_OPTIONS \
  --rootfs $ROOT:O sh -c '$4'
Delegate=yes
KillMode=mixed
Restart=on-failure
[Install]
WantedBy=multi-user.target
UNIT
}
systemctl mask -q libvirtd{,-ro,-admin,-tcp}.socket
container libvirtd nova_libvirt '--privileged --pid host --cgroupns host --volume /var/lib/libvirt:/var/lib/libvirt \
  --volume /var/log/libvirt:/var/log/libvirt --volume /etc/libvirt:/etc/libvirt' 'exec libvirtd --listen'
container ssh nova_ssh '--cap-add SYS_CHROOT,AUDIT_WRITE' 'mkdir -p /run/sshd; exec /usr/sbin/sshd -D'
container nova-compute nova_compute '--privileged --user nova --volume /etc/kolla/nova:/etc/nova:ro \
  --volume /var/lib/libvirt:/var/lib/libvirt --volume /var/log/nova:/var/log/nova' \
  'sudo chown -R nova:nova /var/lib/nova; exec nova-compute --config-file /etc/nova/nova.conf \
  --config-file /etc/nova/nova-compute.conf --log-file /var/log/nova/nova-compute.log'
systemctl daemon-reload
systemctl enable -q --now ssh libvirtd nova-compute
