# On c1, the instances and Quarry share one small disk, which the guests then fill.
SMALL=/srv/small

# without_quarry HOST COMMAND...: runs a command while Quarry is stopped and has no open files, then resets Nova's
# reserved disk space to what "quarry doctor" recommends.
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
  losetup -d "$device" # The device is released when it is last unmounted.
  return $status
}

restore_disk() {
  on c1 rm -f $SMALL/guests
  delete_everything
  without_quarry c1 umount -l /var/lib/quarry "$INSTANCES" $SMALL
}

disk_mib() { on c1 df -m --output="$1" $SMALL | tail -n 1 | tr -d ' '; }
cache_mib() { on c1 du -sxm /var/lib/quarry | cut -f 1; }

# guests_allocate MIB: simulates guests using more disk space. A negative number frees space.
guests_allocate() {
  GUESTS_MIB=$((${GUESTS_MIB:-0} + $1))
  if [ "$1" -le 0 ]; then
    on c1 truncate -s ${GUESTS_MIB}M $SMALL/guests
  else
    on c1 fallocate -l ${GUESTS_MIB}M $SMALL/guests ||
      fail "a guest ran out of disk space while the cache held $(cache_mib) MiB"
  fi
}

reserved_mib() {
  sql "select reserved * 1024 from placement.inventories, placement.resource_providers provider
    where provider.id = resource_provider_id and name = 'c1' and resource_class_id = 2"
}
is_cache_reserved() { [ "$(reserved_mib)" -ge "$(($(disk_mib size) / 4))" ] && [ "$(reserved_mib)" -lt "$(disk_mib size)" ]; }

# Any workload that fits on the disk without Quarry must also fit with Quarry, even while the node is stopped.
scenario guests-fill-the-disk
guests_fill_the_disk() {
  local image id since before
  trap restore_disk EXIT
  use_small_disk
  wait_until 90 is_cache_reserved
  image=$(seeded_data_image)
  cache_image c1 "$image"
  create_used_instances 2 "$image" c2 96
  for id in "${IDS[@]}"; do shelve "$id"; done
  for id in "${IDS[@]}"; do await_ready "$(shelved_image "$id")"; done

  # The guests use all the space that the scheduler can allocate to them.
  stop_node c1
  guests_allocate $(($(disk_mib avail) + $(cache_mib) - $(reserved_mib)))
  start_node c1
  wait_for_node c1
  # A running node frees space even when the guests use more than that.
  guests_allocate $(($(disk_mib avail) - 100))
  for _ in $(seq 12); do
    sleep 1
    [ $(($(disk_mib avail) + $(cache_mib))) -gt 48 ] || break
    guests_allocate 16
  done

  # Stock Nova needs twice the snapshot's size of 144 MiB.
  guests_allocate $(($(disk_mib avail) + $(cache_mib) - 320))
  since=$(log_position) before=$(store_bytes)
  unshelve "${IDS[0]}" c1
  check_prepared "${IDS[0]}" c1 "$since"
  check_disk "${IDS[0]}"
  echo "TIMING With 320 MiB free, preparing the disk read $((($(store_bytes) - before) >> 20)) MiB from the Glance store"
  delete_server "${IDS[0]}"
  on c1 systemctl stop quarry-writer.socket quarry-writer
  unshelve "${IDS[1]}" c1
  check_disk "${IDS[1]}"
}
