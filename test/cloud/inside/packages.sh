#!/bin/bash
# Installs systemd, OpenStack Zed, libvirt and QEMU into the tree. No service is enabled.
set -eu
export DEBIAN_FRONTEND=noninteractive
cat > /etc/apt/apt.conf.d/cloud <<CONF
Acquire::Check-Valid-Until "false";
Acquire::Check-Date "false";
Acquire::Languages "none";
Acquire::Retries "5";
APT::Install-Recommends "false";
CONF
printf '%s\n' force-unsafe-io 'path-exclude=/usr/share/'{locale,doc}'/*' > /etc/dpkg/dpkg.cfg.d/cloud
printf '#!/bin/sh\nexit 101\n' > /usr/sbin/policy-rc.d
chmod 755 /usr/sbin/policy-rc.d

apt-get update -q
apt-get install -y -q systemd systemd-sysv systemd-container dbus sudo iproute2 procps curl jq crudini openssh-server \
  rsync mariadb-server rabbitmq-server memcached python3-memcache python3-pymysql python3-openstackclient \
  keystone glance-api placement-api nova-api nova-conductor nova-scheduler \
  nova-compute nova-compute-qemu libvirt-daemon-system qemu-system-x86 qemu-utils genisoimage \
  cinder-api cinder-scheduler cinder-volume nfs-common haproxy \
  busybox-static syslinux syslinux-common mtools dosfstools fdisk cpio
cd /opt
apt-get download -q "$(apt-cache depends linux-image-cloud-amd64 | awk '/Depends: linux-image/ { print $2 }')"
apt-get clean

rm /usr/sbin/policy-rc.d /etc/dpkg/dpkg.cfg.d/cloud
rm -rf /etc/systemd/system/*.wants
for link in /etc/rc[2-5S].d/S*; do mv "$link" "${link/.d\/S/.d/K}"; done
# These units would act on the kernel or the devices of the real machine.
systemctl mask -q systemd-{udevd,udev-trigger,modules-load,sysctl,binfmt,remount-fs,random-seed,pstore}.service \
  proc-sys-fs-binfmt_misc.automount systemd-journald-audit.socket sys-kernel-{debug,tracing,config}.mount \
  sys-fs-fuse-connections.mount dev-hugepages.mount getty.target console-getty.service
: > /etc/machine-id
