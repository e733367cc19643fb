# An operator repairs hosts while instances use lazy files. Each action is harmless, or is refused with their names.

# short_read_timeout HOST SECONDS: reset_cloud undoes it.
short_read_timeout() {
  echo "readTimeoutMs = \"$2s\"" >> "$CLOUD/$1/etc/quarry/quarry.d/nova.toml"
  on "$1" systemctl restart quarry-node
  wait_for_node "$1"
}

qemu_answers() { grep -aE 'read [0-9]+/[0-9]+ bytes|readv failed' "$1" || true; }
has_more_answers() { [ "$(qemu_answers "$1" | wc -l)" -gt "$2" ]; }

# guest_reads SERVER MIB: the QEMU of the instance reads 64 KiB at this offset. Returns 1 after an I/O error.
guest_reads() {
  local host log before
  host=$(host_of "$1")
  log=$CLOUD/$host/var/log/libvirt/qemu/$(server_field "$1" '."OS-EXT-SRV-ATTR:instance_name"').log
  before=$(qemu_answers "$log" | wc -l)
  on "$host" virsh -q qemu-monitor-command "$1" --hmp \
    "qemu-io -d /machine/peripheral/virtio-disk0/virtio-backend \"aio_read $2M 64k\"" > /dev/null
  wait_until $ACTION_SECONDS has_more_answers "$log" "$before"
  [[ $(qemu_answers "$log" | tail -n 1) != *failed* ]]
}

# Deployment tools change all owners. That happens while the file is incomplete, and again when it is complete.
scenario lazy-chown-of-nova
lazy_chown_of_nova() {
  local id image mib
  image=$(image_for_slow_hosts c1)
  id=$(create "$image" c1)
  check_lazy c1 "$image"
  [ -z "$(on c1 find $INSTANCES -user quarry)" ] || fail "the daemon owns a name in $INSTANCES"
  for mib in 1050 1052; do
    on c1 chown -R "$(nova_user c1)" $INSTANCES/_base
    on c1 systemctl restart quarry-node quarry-fuse
    guest_reads "$id" $mib || fail "the guest gets I/O errors"
    fast_link c1
    check_base c1 "$image" padded.raw
  done
}

# A chmod takes the right of the daemon to write an incomplete file. No process restarts.
scenario lazy-chmod-of-nova
lazy_chmod_of_nova() {
  local id image
  image=$(image_for_slow_hosts c1)
  id=$(create "$image" c1)
  check_lazy c1 "$image"
  on c1 chmod -R go-w $INSTANCES/_base/quarry 2> /dev/null || true # The lazy files themselves are read-only.
  guest_reads "$id" 1050 || fail "the guest gets I/O errors"
  fast_link c1
  check_base c1 "$image" padded.raw
}

# A guest reads through quarry-fuse until its next hard reboot, also when its file is complete.
scenario lazy-users-are-named
lazy_users_are_named() {
  local id image
  image=$(image_for_slow_hosts c1)
  id=$(create "$image" c1)
  check_lazy c1 "$image"
  fast_link c1
  check_base c1 "$image" padded.raw
  prints "$id" c1 quarry status || fail "status does not name the instance"
  trap 'on c1 quarry undrain' EXIT
  prints "$id" c1 quarry drain --yes || fail "drain does not name the instance"
  if on c1 systemctl stop quarry-fuse; then fail "quarry-fuse was stopped below a guest"; fi
  prints "$id" c1 journalctl -u quarry-fuse -n 20 || fail "the refusal does not name the instance"
  guest_reads "$id" 1052 || fail "the refused stop has cut off the guest"
  # Root can still force the end of the mount.
  on c1 umount --force $INSTANCES/_base/quarry/lazy || true
  wait_until 60 prints 'I/O errors' c1 quarry doctor --quick
  hard_reboot "$id"
  on c1 systemctl stop quarry-fuse
}

# The controller reboots, and a read waits for it. If the operator has chosen a short timeout, the error is reported.
scenario lazy-seeder-away
lazy_seeder_away() {
  local id image reader
  short_read_timeout c1 60
  image=$(image_for_slow_hosts c1)
  id=$(create "$image" c1)
  prints 'need this seeder:.* c1' controller quarry status || fail "the seeder does not name the host"
  prints 'host c1' controller dpkg --remove quarry || fail "the seeder was removed below a lazy file"
  on controller systemctl stop quarry-seeder
  if guest_reads "$id" 1054; then missed "the host had the block"; fi
  guest_reads "$id" 1055 &
  reader=$!
  on controller systemctl start quarry-seeder
  fast_link c1
  wait $reader || fail "a read did not wait for the seeder"
  check_base c1 "$image" padded.raw
  prints 'I/O errors' c1 quarry status || fail "status does not report the error"
  prints "$id" c1 quarry doctor --quick || fail "doctor does not name the instance"
  prints "^quarry_lazy_failed_reader.*$id" c1 quarry status --metrics || fail "no metric names the instance"
}

# nova-compute inspects a base file in its only thread. That read must not wait while the node is down.
scenario lazy-read-freezes-nova
lazy_read_freezes_nova() {
  local id image
  image=$(image_for_slow_hosts c1)
  fetch_base c1 "$image"
  check_lazy c1 "$image"
  stop_node c1
  on c1 systemctl restart quarry-fuse # This empties its cache.
  on c1 dd if="$(base_of "$image")" iflag=nocache count=0 status=none
  id=$(begin_create "$image" c1)
  settle "$id" ACTIVE
  start_node c1
  check_guest "$id"
}

# Nova copies the base file of a deleted image with scp, while the seeder is away for longer than the timeout.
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
  prints 'copy to another host is refused' "$source" journalctl -u quarry-fuse -n 5 || missed "Nova did not copy the file"
  on "$host" test ! -e "$(base_of "$image")" || fail "Nova has kept a part of the base file"
  on controller systemctl start quarry-seeder
  fast_link "$source"
  check_base "$source" "$image" padded.raw
}

# With the default timeout, the same copy waits until the file is complete.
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

# The host gets a new cache disk while a base file is incomplete.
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
  guest_reads "$id" 1050 || fail "the guest gets I/O errors"
  fast_link c1
  check_base c1 "$image" padded.raw
  hard_reboot "$id"
}

# The image of a stopped instance is deleted, so its lazy file is the only way to the bytes.
scenario lazy-removed-under-stopped-instance
lazy_removed_under_stopped_instance() {
  local id image
  image=$(image_for_slow_hosts c2)
  id=$(create "$image" c2)
  WHO=admin api DELETE "$GLANCE/images/$image"
  act "$id" '{"os-stop": null}'
  settle "$id" SHUTOFF
  check_lazy c2 "$image"
  purge_package c2 2>&1 | grep "$id" || fail "the removal was not refused with the name of the instance"
  fast_link c2
  check_base c2 "$image" padded.raw
  set_endpoint c2 ''
  trap 'install_package c2; has_join_command; join_cluster c2' EXIT
  purge_package c2
  [ -z "$(on c2 find $INSTANCES/_base -type l -o -name '*quarry*')" ] || fail "Quarry has left files in _base"
  hard_reboot "$id"
}
