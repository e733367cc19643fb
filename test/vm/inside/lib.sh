# Helpers for the checks. A check prints one line per assertion, and continues after a failed one.
FAILED=0 JOURNAL=/run/journal.txt INSTANCES=/var/lib/nova/instances CLOUD=http://10.9.0.1:19292
exec {never}<> <(:)

pause() { read -rt "$1" -u $never || true; }
# expect TEXT COMMAND...
expect() { if "${@:2}"; then echo "ok    $1"; else echo "FAIL  $1"; FAILED=1; fi; }
# within SECONDS COMMAND...
within() { local end=$((SECONDS + $1)); until "${@:2}"; do [ $SECONDS -lt $end ] || return 1; pause 1; done; }
not() { ! "$@"; }
show() { sed 's/^/      | /' | cut -c1-600; }

# `log` prints the journal since the last call to `mark`.
mark() { MARK=$(($(wc -l < $JOURNAL) + 1)); }
log() { tail -n "+${MARK:-1}" $JOURNAL 2> /dev/null; }
logged() { log | grep -qE "$1"; }

# nova ACTION ARGUMENT...: calls a function in the nova-compute stub, and prints its result.
nova() {
  local socket status result
  exec {socket}<> /dev/tcp/127.0.0.1/7000 && echo "$*" >&$socket && read -r -t "${NOVA_SECONDS:-200}" -u $socket status result
  exec {socket}>&-
  if [ "$status" = ok ]; then echo "$result"; else echo "nova $1: ${result:-no response}" >&2; return 1; fi
}
new_id() { cat /proc/sys/kernel/random/uuid; }
has_raw_image() { grep -q "$1.*raw image published" $JOURNAL; }
# seeded NAME: uploads a file from /images, waits for its raw image, and prints the image ID.
seeded() { local id; id=$(nova upload "/images/$1") && echo "$id" && within 90 has_raw_image "$id"; }
is_seeded() { seeded "$1" > /dev/null; }
restarts() { systemctl show -P NRestarts "$1"; }
has_restarted() { [ "$(restarts "$1")" -gt 0 ]; }

# capture COMMAND...: prints and saves a command's output, and returns its exit code.
# output_matches PATTERN: searches the saved output.
capture() { local status=0; "$@" > /run/output 2>&1 || status=$?; show < /run/output; return $status; }
output_matches() { grep -qiE "$1" /run/output; }
run_seeder_doctor() { capture quarry doctor --quick --config /etc/quarry/seeder.toml; }
join_cluster() { capture quarry join --token-file /root/token --glance $CLOUD --fast-unshelve --unshelve-nova $CLOUD/v2.1; }

limit_download_rate() { printf '[limits]\ndownloadBytesPerSecond = "%s"\n' "$1" > /etc/quarry/quarry.d/rate.toml; systemctl reload quarry-node; }
use_lazy_files() {
  [ ! -e /etc/quarry/quarry.d/lazy.toml ] || return 0
  printf '[nova]\nbaseFiles = "lazy"\n' > /etc/quarry/quarry.d/lazy.toml
  systemctl restart quarry-node
  pause 5
}

# change_and_shelve INSTANCE IMAGE: modifies the disk, saves its contents to /var/tmp/before, shelves the instance, and
# prints the ID of the signed snapshot.
change_and_shelve() {
  local snapshot
  qemu-io -c 'write -q -P 0x5a 8M 1M' "$INSTANCES/$1/disk"
  qemu-img convert -O raw "$INSTANCES/$1/disk" /var/tmp/before
  snapshot=$(nova shelve "$1" "$2") && echo "$snapshot" && within 90 has_raw_image "$snapshot"
}

# expect_gateway_only IMAGE_NAME REASON MOUNT_ARGUMENT...: mounts an unsupported file system on the instances directory
# and joins the cluster as in the README. Quarry must act only as a gateway, and raise no warnings.
expect_gateway_only() {
  local image guest snapshot
  image=$(seeded "$1") guest=$(new_id)
  rm -f /etc/quarry/quarry.d/lazy.toml
  systemctl stop quarry-node quarry-writer.socket quarry-writer
  umount --recursive --lazy --quiet $INSTANCES $INSTANCES/_base/quarry/lazy
  systemctl disable -q --now quarry-fuse
  mount "${@:3}" $INSTANCES
  [ "$(stat -c %U $INSTANCES)" = nova ] || chown nova: $INSTANCES
  mark
  expect 'the host joins the cluster' join_cluster
  expect 'join reports the unsupported file system once' test "$(grep -c "$2" /run/output)" = 1
  systemctl start quarry-fuse # Ansible does this, and so does an earlier installation on every boot.
  pause 8
  expect 'quarry-fuse exits without failing or restarting' \
    test "$(systemctl show -P ActiveState,NRestarts quarry-fuse | sort | xargs)" = '0 inactive'
  expect 'Nova creates a disk' nova spawn "$guest" "$image"
  snapshot=$(change_and_shelve "$guest" "$image")
  nova spawn "$guest" "$snapshot" "$image" > /dev/null
  expect 'the unshelved disk matches the shelved disk' qemu-img compare -q "$INSTANCES/$guest/disk" /var/tmp/before
  expect 'no image data is read from Glance' not logged 'Glance is sending'
  expect 'doctor reports no warnings' capture quarry doctor --quick
  expect 'doctor reports the unsupported file system' output_matches "$2"
  capture quarry status
  expect 'status reports a healthy host' output_matches 'is healthy'
}

# start_guest INSTANCE: starts a guest with its disk configured as Nova would. The guest stays paused, and `reads` reads
# its blocks through the QEMU monitor.
start_guest() {
  cat > "/run/$1.xml" <<XML
<domain type='qemu'><name>$1</name><uuid>$1</uuid><memory unit='MiB'>16</memory><os><type arch='x86_64' machine='pc'>hvm</type></os>
<devices><disk type='file'><driver name='qemu' type='qcow2' cache='none'/><source file='$INSTANCES/$1/disk'/><target dev='vda' bus='virtio'/></disk>
<controller type='scsi' model='virtio-scsi'/><controller type='usb' model='none'/><memballoon model='none'/></devices></domain>
XML
  virsh -q create --paused "/run/$1.xml" 2>&1 | show
  [ "${PIPESTATUS[0]}" = 0 ]
}
stop_guest() { virsh -q destroy "$1"; }
is_confined() { grep -q enforce "/proc/$(cat "/run/libvirt/qemu/$1.pid")/attr/current"; }
# reads INSTANCE OFFSET [PATTERN]
reads() {
  local file=/var/log/libvirt/qemu/$1.log before
  before=$(stat -c %s "$file")
  virsh -q qemu-monitor-command --hmp "$1" "qemu-io -d /machine/peripheral/virtio-disk0/virtio-backend \"read ${3:+-P $3} $2 4k\"" > /dev/null
  pause 1
  tail -c "+$((before + 1))" "$file" > /run/read
  if grep -q 'read 4096/4096' /run/read && ! grep -q failed /run/read; then return; fi
  show < /run/read
  return 1
}
# These two functions make the same libvirt calls as Nova.
attach_and_detach_volume() {
  truncate -s 1M /var/lib/nova/volume
  virsh -q "attach-disk $1 /var/lib/nova/volume sda --targetbus scsi; detach-disk $1 sda" 2>&1 | show
}
take_live_snapshot() {
  local delta=$INSTANCES/snapshots/$1.delta
  mkdir -p $INSTANCES/snapshots
  qemu-img create -q -f qcow2 -F raw -b "$2" "$delta"
  virsh -q blockcopy "$1" vda "$delta" --format qcow2 --shallow --reuse-external --wait --finish 2>&1 | show
  rm "$delta"
}
denials() { log | grep -o 'apparmor="DENIED".*' | grep /var/lib/nova | sed -E 's/ pid=[0-9]+//; s/([0-9a-f]{6})[0-9a-f-]{30,}/\1/g' | sort | uniq -c | show; }
