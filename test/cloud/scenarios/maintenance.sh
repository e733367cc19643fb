# An operator performs host maintenance while instances are using lazy files. Each action must either be harmless, or be
# refused with a message that lists the affected instances.

# short_read_timeout HOST SECONDS: sets the read timeout for lazy files, until the next reset_cloud.
short_read_timeout() {
  echo "readTimeoutMs = \"$2s\"" >> "$CLOUD/$1/etc/quarry/quarry.d/nova.toml"
  on "$1" systemctl restart quarry-node
  wait_for_node "$1"
}

qemu_read_results() { grep -aE 'read [0-9]+/[0-9]+ bytes|readv failed' "$1" || true; }
has_more_read_results() { [ "$(qemu_read_results "$1" | wc -l)" -gt "$2" ]; }

# guest_reads SERVER MIB: makes the instance's QEMU process read 64 KiB at this offset. Returns 1 on an I/O error.
guest_reads() {
  local host log before
  host=$(host_of "$1")
  log=$CLOUD/$host/var/log/libvirt/qemu/$(server_field "$1" '."OS-EXT-SRV-ATTR:instance_name"').log
  before=$(qemu_read_results "$log" | wc -l)
  on "$host" virsh -q qemu-monitor-command "$1" --hmp \
    "qemu-io -d /machine/peripheral/virtio-disk0/virtio-backend \"aio_read $2M 64k\"" > /dev/null
  wait_until $ACTION_SECONDS has_more_read_results "$log" "$before"
  [[ $(qemu_read_results "$log" | tail -n 1) != *failed* ]]
}

# Deployment tools run a recursive chown. This tests one while the base file is incomplete and one after it is complete.
scenario lazy-chown-of-nova
lazy_chown_of_nova() {
  local id image mib
  image=$(image_for_slow_hosts c1)
  id=$(create "$image" c1)
  check_lazy c1 "$image"
  [ -z "$(on c1 find $INSTANCES -user quarry)" ] || fail "the quarry user owns a file in $INSTANCES"
  for mib in 1050 1052; do
    on c1 chown -R "$(nova_user c1)" $INSTANCES/_base
    on c1 systemctl restart quarry-node quarry-fuse
    guest_reads "$id" $mib || fail "the guest saw I/O errors"
    fast_link c1
    check_base c1 "$image" padded.raw
  done
}

# A chmod revokes the daemon's permission to write to an incomplete file. No process is restarted.
scenario lazy-chmod-of-nova
lazy_chmod_of_nova() {
  local id image
  image=$(image_for_slow_hosts c1)
  id=$(create "$image" c1)
  check_lazy c1 "$image"
  on c1 chmod -R go-w $INSTANCES/_base/quarry 2> /dev/null || true # The lazy files themselves are read-only.
  guest_reads "$id" 1050 || fail "the guest saw I/O errors"
  fast_link c1
  check_base c1 "$image" padded.raw
}

# A guest reads through quarry-fuse until its next hard reboot, even after its base file is complete.
scenario lazy-readers-are-reported
lazy_readers_are_reported() {
  local id image
  image=$(image_for_slow_hosts c1)
  id=$(create "$image" c1)
  check_lazy c1 "$image"
  fast_link c1
  check_base c1 "$image" padded.raw
  prints "$id" c1 quarry status || fail "status did not list the instance"
  trap 'on c1 quarry undrain' EXIT
  prints "$id" c1 quarry drain --yes || fail "drain did not list the instance"
  if on c1 systemctl stop quarry-fuse; then fail "quarry-fuse stopped while a guest was using it"; fi
  prints "$id" c1 journalctl -u quarry-fuse -n 20 ||
    fail "quarry-fuse did not log the instance when it refused to stop"
  guest_reads "$id" 1052 || fail "the guest saw I/O errors after quarry-fuse refused to stop"
  # Root can still force an unmount.
  on c1 umount --force $INSTANCES/_base/quarry/lazy || true
  wait_until 60 prints 'I/O errors' c1 quarry doctor --quick
  hard_reboot "$id"
  on c1 systemctl stop quarry-fuse
}

# A read blocks while the seeder is down, as during a controller reboot. If the operator has configured a short timeout
# and a read exceeds it, the I/O error is reported.
scenario lazy-seeder-offline
lazy_seeder_offline() {
  local id image reader
  short_read_timeout c1 60
  image=$(image_for_slow_hosts c1)
  id=$(create "$image" c1)
  prints 'depend on this seeder:.* c1' controller quarry status || fail "status on the seeder did not list c1"
  prints 'host c1' controller dpkg --remove quarry || fail "the seeder was removed while a lazy file depended on it"
  on controller systemctl stop quarry-seeder
  if guest_reads "$id" 1054; then missed "the host already had the block"; fi
  guest_reads "$id" 1055 &
  reader=$!
  on controller systemctl start quarry-seeder
  fast_link c1
  wait $reader || fail "a read did not wait for the seeder"
  check_base c1 "$image" padded.raw
  prints 'I/O errors' c1 quarry status || fail "status did not report the I/O error"
  prints "$id" c1 quarry doctor --quick || fail "doctor did not list the instance"
  prints "^quarry_lazy_failed_reader.*$id" c1 quarry status --metrics || fail "no metric lists the instance"
}

# nova-compute inspects a base file on its only thread, so that read must not block while the node is down.
scenario lazy-read-freezes-nova
lazy_read_freezes_nova() {
  local id image
  image=$(image_for_slow_hosts c1)
  fetch_base c1 "$image"
  check_lazy c1 "$image"
  stop_node c1
  on c1 systemctl restart quarry-fuse # This empties its cache.
  on c1 dd if="$(base_of "$image")" iflag=nocache count=0 status=none
  id=$(start_create "$image" c1)
  settle "$id" ACTIVE
  start_node c1
  check_guest "$id"
}

# Nova copies a deleted image's base file with scp while the seeder is offline for longer than the read timeout.
scenario lazy-resize-copies-short-file
lazy_resize_copies_short_file() {
  local id image host source
  on_each "${COMPUTES[*]}" short_read_timeout 15
  image=$(image_for_slow_hosts "${COMPUTES[@]}")
  id=$(create "$image" any)
  source=$(host_of "$id")
  host=$([ "$source" = c1 ] && echo c2 || echo c1)
  WHO=admin api DELETE "$GLANCE/images/$image"
  on controller systemctl stop quarry-seeder
  WHO=admin act "$id" "{migrate: {host: \"$host\"}}"
  wait_until $ACTION_SECONDS has_status "$id" ERROR
  prints 'refused to let an incomplete lazy file be copied' "$source" journalctl -u quarry-fuse -n 5 ||
    missed "Nova did not copy the file"
  on "$host" test ! -e "$(base_of "$image")" || fail "Nova kept a partial base file"
  on controller systemctl start quarry-seeder
  fast_link "$source"
  check_base "$source" "$image" padded.raw
}

# With the default read timeout, Nova's scp of a deleted image's base file waits until the file is complete.
scenario lazy-resize-waits
lazy_resize_waits() {
  local id image host source
  image=$(image_for_slow_hosts "${COMPUTES[@]}")
  id=$(create "$image" any)
  source=$(host_of "$id")
  host=$([ "$source" = c1 ] && echo c2 || echo c1)
  WHO=admin api DELETE "$GLANCE/images/$image"
  on controller systemctl stop quarry-seeder
  on_each "${COMPUTES[*]}" fast_link
  WHO=admin act "$id" "{migrate: {host: \"$host\"}}"
  wait_until $ACTION_SECONDS on "$host" pgrep -f "scp .*$(base_of "$image")"
  on controller systemctl start quarry-seeder
  confirm_resize "$id"
  check_guest "$id"
  on "$host" cmp "$(base_of "$image")" /shared/padded.raw
}

# The host's cache disk is replaced while a base file is incomplete.
scenario lazy-node-loses-data
lazy_node_loses_data() {
  local id image
  image=$(image_for_slow_hosts c1)
  id=$(create "$image" c1)
  check_lazy c1 "$image"
  stop_node c1
  on c1 find /var/lib/quarry -mindepth 1 -maxdepth 1 ! -name '*.key' -exec rm -rf {} +
  on c1 systemctl restart quarry-fuse
  start_node c1
  guest_reads "$id" 1050 || fail "the guest saw I/O errors"
  fast_link c1
  check_base c1 "$image" padded.raw
  hard_reboot "$id"
}

# A stopped instance's image is deleted, so its lazy file is the only remaining source of the data.
scenario lazy-removed-under-stopped-instance
lazy_removed_under_stopped_instance() {
  local id image
  image=$(image_for_slow_hosts c2)
  id=$(create "$image" c2)
  WHO=admin api DELETE "$GLANCE/images/$image"
  act "$id" '{"os-stop": null}'
  settle "$id" SHUTOFF
  check_lazy c2 "$image"
  purge_package c2 2>&1 | grep "$id" || fail "the purge was not refused with a message that lists the instance"
  fast_link c2
  check_base c2 "$image" padded.raw
  set_endpoint c2 ''
  trap 'install_package c2; has_join_command; join_cluster c2' EXIT
  purge_package c2
  [ -z "$(on c2 find $INSTANCES/_base -type l -o -name '*quarry*')" ] || fail "Quarry left files in _base"
  hard_reboot "$id"
}
