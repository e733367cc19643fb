# Compares a prepared disk with Nova's own on an XFS file system that also holds the cache, so that blocks are cloned.

scenario xfs-guest-writes
scenario xfs-preallocated

XFS_ROOT=/srv/xfs

# inspect_disk SERVER XFS_IO_COMMAND: runs outside the cloud, whose hosts lack xfsprogs.
inspect_disk() { xfs_io -r -c "$2" "/proc/$(init_of c1)/root$INSTANCES/$1/disk"; }
extents_of() { inspect_disk "$1" fiemap | grep -v hole | grep -c '^\s*[0-9]*:'; }
shared_mib() { inspect_disk "$1" 'fiemap -v' | awk '$NF ~ /^0x[23]...$/ { n += $(NF - 1) } END { print int(n / 2048) }'; }
xfs_free_mib() { on c1 df -m --output=avail $XFS_ROOT | tail -n 1 | tr -d ' '; }

# traits_of SERVER: prints the disk's owner, mode, XFS attributes and qcow2 options.
traits_of() {
  on c1 stat -c '%U:%G %a' "$INSTANCES/$1/disk"
  inspect_disk "$1" stat | grep -E 'xflags|extsize|projid'
  on c1 qemu-img info --output=json "$INSTANCES/$1/disk" |
    jq -c '[."virtual-size", ."cluster-size", ."backing-filename", ."backing-filename-format", ."format-specific"]'
}

# unshelve_both_ways: Quarry prepares the disk of the first instance in IDS, and Nova creates that of the second. Leaves
# both instances stopped.
unshelve_both_ways() {
  local id
  for id in "${IDS[@]}"; do
    shelve "$id"
    POLL_SECONDS=2 wait_until 300 has_two_replicas "$(shelved_image "$id")"
    await_ready "$(shelved_image "$id")"
  done
  unshelve_checked c1 "${IDS[0]}"
  on c1 systemctl stop quarry-writer.socket quarry-writer
  unshelve "${IDS[1]}" c1
  on c1 systemctl start quarry-writer.socket
  check_disk "${IDS[1]}"
  for id in "${IDS[@]}"; do stop_guest "$id"; done
  diff <(traits_of "${IDS[0]}") <(traits_of "${IDS[1]}") || fail "the prepared disk differs from Nova's"
}

# bench_ms SERVER ARGUMENT...: writes to the disk with direct I/O, as a guest does, and prints the duration.
bench_ms() {
  on c1 qemu-img bench -f qcow2 -t none -w -d 16 "${@:2}" "$INSTANCES/$1/disk" | awk '/completed/ { printf "%d", $4 * 1000 }'
}

# Both guests write 512 MiB at the same time. That must not fragment the prepared disk more than one extent per MiB.
xfs_guest_writes() {
  local id size before added pids=() BASE_IMAGE_MIB=8
  trap 'on c1 systemctl start quarry-writer.socket' EXIT
  create_used_instances 2 "$(seeded_data_image)" c1 64
  unshelve_both_ways
  for size in 4096 512; do
    echo "TIMING 4,000 overwrites of $size bytes: $(bench_ms "${IDS[0]}" -o 64M -c 4000 -s $size -S 16k) ms with Quarry," \
      "$(bench_ms "${IDS[1]}" -o 64M -c 4000 -s $size -S 16k) ms without"
  done
  before=$(extents_of "${IDS[0]}")
  for id in "${IDS[@]}"; do
    bench_ms "$id" -o 256M -c 8192 -s 64k > /dev/null &
    pids+=($!)
  done
  for id in "${pids[@]}"; do wait "$id"; done
  added=$(($(extents_of "${IDS[0]}") - before))
  echo "TIMING Extents after writing 512 MiB: $((before + added)) with Quarry ($added new), $(extents_of "${IDS[1]}") without"
  [ $added -le 520 ] || fail "the guest's writes added $added extents"
}

# set_preallocation none|space
set_preallocation() {
  on c1 crudini --set "$(nova_directory c1)/nova.conf" DEFAULT preallocate_images "$1"
  restart_nova c1
}

# Fills c1's file system, and succeeds if it is still full after the cache has had time to evict data in response.
stays_full() {
  # XFS rejects an allocation that is close to the free space, so take half of what remains each time, and write the rest.
  for _ in $(seq 16); do
    [ "$(xfs_free_mib)" -ge 256 ] || break
    on c1 fallocate -l $(($(xfs_free_mib) / 2))M "$XFS_ROOT/filler-$(now_ms)"
  done
  on c1 dd if=/dev/zero of="$XFS_ROOT/filler-$(now_ms)" bs=1M count=256 status=none || true
  sleep 5
  echo "$(xfs_free_mib) MiB are free"
  [ "$(xfs_free_mib)" -lt 32 ]
}

# Nova preallocates disks. Each guest has copied a file and written a run of one cluster. Both must be able to overwrite
# that data after the file system has filled up.
xfs_preallocated() {
  local id BASE_IMAGE_MIB=8
  trap 'on c1 sh -c "rm -f $XFS_ROOT/filler-*"; on c1 systemctl start quarry-writer.socket; set_preallocation none' EXIT
  set_preallocation space
  create_used_instances 2 "$(seeded_data_image)" c1 1
  for id in "${IDS[@]}"; do
    head -c 32M /dev/urandom > "$CLOUD/shared/file"
    guest_io "$id" 'write -q -s /shared/file 128M 32M' 'write -q -s /shared/file 256M 32M' 'write -q -P 255 384M 32M'
  done
  unshelve_both_ways
  doctor_reports c1 'preallocate_images = space'
  [ "$(shared_mib "${IDS[0]}")" = 0 ] || fail "the preallocated disk shares blocks"
  within 120 stays_full || missed "the file system is not full"
  for id in "${IDS[@]}"; do
    on c1 qemu-io -t none -c 'write -P 1 128M 32M' -c 'write -P 2 256M 32M' -c 'write -P 3 384M 32M' "$INSTANCES/$id/disk" ||
      fail "the guest of $id cannot overwrite its data"
  done
}
