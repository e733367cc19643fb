# Follows the installation steps in Quarry's README. The seeder and the node both run in this VM.
set -e
journalctl --follow --lines all --output short-monotonic --no-hostname > $JOURNAL 2>&1 &
ip link add eth0 up type dummy
ip address add 10.9.0.1/24 dev eth0
systemd-run -q --unit cloud --uid glance -p UMask=027 python3 /share/inside/cloud.py
systemd-run -q --unit nova-compute --uid nova /usr/bin/python3 /share/inside/nova-compute --config-file /etc/nova/nova.conf
echo "Linux $(uname -r), $(cat /sys/kernel/security/lsm), $(systemctl --version | head -n 1)"

printf 'OS_AUTH_URL=%s/v3\nOS_APPLICATION_CREDENTIAL_ID=id\nOS_APPLICATION_CREDENTIAL_SECRET=secret\n' $CLOUD |
  install -o quarry -m 0600 /dev/stdin /etc/quarry/openrc
sed -i -e '/^# \[origin\]/,/^# everyMs/s/^# \?//' -e 's/^# \(dataDirectory\|listen\)/\1/' \
  -e "s|https://controller:9292|$CLOUD|; s/\"1m\"/\"10s\"/" /etc/quarry/seeder.toml
systemctl enable -q --now quarry-seeder
quarry join --show --config /etc/quarry/seeder.toml | grep -o 'qjoin1_\S*' > /root/token
join_cluster
quarry hosts approve --all --yes --config /etc/quarry/seeder.toml 2>&1 | show
systemctl start libvirtd
