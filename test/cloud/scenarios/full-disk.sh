# c1 has one small disk for its instances and for Quarry, and its guests fill that disk.
SMALL=/srv/small

# without_quarry HOST COMMAND...: runs the command while Quarry has no file open, and Nova reserves no disk space.
without_quarry() {
  on "$1" systemctl stop quarry-node quarry-writer.socket quarry-writer quarry-fuse
  on "$@"
  on "$1" systemctl start quarry-fuse quarry-writer.socket quarry-node
  on "$1" crudini --del "$(nova_directory "$1")/nova.conf" DEFAULT reserved_host_disk_mb
  wait_for_node "$1"
  reserve_disk "$1"
  restart_nova "$1"
}

use_small_disk() {
  local device status=0
  mkfs.ext4 -qF -m 0 "$CLOUD/small.ext4" 3G
  device=$(losetup --find --show "$CLOUD/small.ext4")
  rm "$CLOUD/small.ext4"
  without_quarry c1 sh -ec "rm -f $device; mknod $device b $(stat -c '%Hr %Lr' "$device")
    mkdir -p $SMALL; mount $device $SMALL
    umount -l $INSTANCES/_base/quarry/lazy || true
    rm -rf /var/lib/quarry/cache $INSTANCES/_base/*
    cp -a /var/lib/quarry $INSTANCES $SMALL/
    mount --bind $SMALL/quarry /var/lib/quarry; mount --bind $SMALL/instances $INSTANCES" || status=$?
  losetup -d "$device" # It goes with its last mount.
  return $status
}

use_usual_disk() {
  on c1 rm -f $SMALL/guests
  delete_everything
  without_quarry c1 umount -l /var/lib/quarry "$INSTANCES" $SMALL
}

disk_mib() { on c1 df -m --output="$1" $SMALL | tail -n 1 | tr -d ' '; }
cache_mib() { on c1 du -sxm /var/lib/quarry | cut -f 1; }

# guests_take MIB: a negative number frees space.
guests_take() {
  GUESTS_MIB=$((${GUESTS_MIB:-0} + $1))
  if [ "$1" -le 0 ]; then
    on c1 truncate -s ${GUESTS_MIB}M $SMALL/guests
  else
    on c1 fallocate -l ${GUESTS_MIB}M $SMALL/guests || fail "a guest finds the disk full. The cache has $(cache_mib) MiB"
  fi
}

reserved_mib() {
  sql "select reserved * 1024 from placement.inventories, placement.resource_providers provider
    where provider.id = resource_provider_id and name = 'c1' and resource_class_id = 2"
}
is_cache_reserved() { [ "$(reserved_mib)" -ge "$(($(disk_mib size) / 4))" ] && [ "$(reserved_mib)" -lt "$(disk_mib size)" ]; }

# Whatever fits with Nova alone fits with Quarry, also while its node is stopped.
scenario guests-fill-the-disk
guests_fill_the_disk() {
  local image id since before
  trap use_usual_disk EXIT
  use_small_disk
  wait_until 90 is_cache_reserved
  image=$(seeded_data_image)
  cache_image c1 "$image"
  used_instances 2 "$image" c2 96
  for id in "${IDS[@]}"; do shelve "$id"; done
  for id in "${IDS[@]}"; do await_ready "$(shelved_image "$id")"; done

  # The guests take all that the scheduler may give them.
  stop_node c1
  guests_take $(($(disk_mib avail) + $(cache_mib) - $(reserved_mib)))
  start_node c1
  wait_for_node c1
  # A running node makes room even for guests that take more.
  guests_take $(($(disk_mib avail) - 100))
  for _ in $(seq 12); do
    sleep 1
    [ $(($(disk_mib avail) + $(cache_mib))) -gt 48 ] || break
    guests_take 16
  done

  # Nova alone needs twice the snapshot's 144 MiB.
  guests_take $(($(disk_mib avail) + $(cache_mib) - 320))
  since=$(log_position) before=$(store_bytes)
  unshelve "${IDS[0]}" c1
  check_prepared "${IDS[0]}" c1 "$since"
  check_disk "${IDS[0]}"
  echo "TIMING With 320 MiB of room, the disk is prepared with $((($(store_bytes) - before) >> 20)) MiB from the store"
  delete_server "${IDS[0]}"
  on c1 systemctl stop quarry-writer.socket quarry-writer
  unshelve "${IDS[1]}" c1
  check_disk "${IDS[1]}"
}
