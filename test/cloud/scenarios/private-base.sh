# Instances are created from a private or shared golden image, and change 2 MiB each. Their replicas must contain only
# the changed blocks, and the Glance store must not be read between the shelves and the unshelves.

scenario shared-base-image
scenario snapshot-as-base-image

GOLDEN_CHANGED_MIB=2
# Allows for OpenStack API traffic.
GOLDEN_MAX_STORE_MIB=2

# check_replica_size SNAPSHOT: every replica must be at most 1.2x the changed blocks, plus 1 MiB.
check_replica_size() {
  local kib
  kib=$(replica_kib "$1")
  echo "TIMING Largest replica of $1: $kib KiB"
  [ "$kib" -le $((GOLDEN_CHANGED_MIB * 1024 * 12 / 10 + 1024)) ] || fail "a replica of $1 contains its base image"
}

# shelve_deduplicated SERVER...: shelves the instances, and waits until their snapshots are ready.
shelve_deduplicated() {
  local id host snapshot
  for id in "$@"; do
    host=$(host_of "$id")
    shelve "$id"
    snapshot=$(shelved_image "$id")
    POLL_SECONDS=2 wait_until 300 has_two_replicas "$snapshot"
    await_ready "$snapshot"
    prints 'was deduplicated' "$host" quarry explain "$snapshot" || fail "snapshot $snapshot was not deduplicated"
    check_replica_size "$snapshot"
  done
}

# unshelve_checked HOST SERVER...
unshelve_checked() {
  local id since
  for id in "${@:2}"; do
    since=$(log_position)
    unshelve "$id" "$1"
    check_disk "$id"
    check_prepared "$id" "$1" "$since"
  done
}

# check_store_idle BYTES_BEFORE
check_store_idle() {
  local mib=$((($(store_bytes) - $1) >> 20))
  echo "TIMING Read from the Glance store: $mib MiB"
  [ $mib -le $GOLDEN_MAX_STORE_MIB ] || fail "$mib MiB were read from the Glance store"
}

# The operator shares an image with one project. The tenant shelves first, and then an administrator shelves the same
# instance. The image is deleted before the second unshelve.
shared_base_image() {
  local image project before
  head -c ${BASE_IMAGE_MIB}M /dev/urandom > "$CLOUD/shared/data.raw"
  on controller qemu-img convert -f raw -O qcow2 /shared/data.raw /shared/data.qcow2
  image=$(WHO=admin upload licensed data.qcow2 qcow2 shared)
  mv "$CLOUD/shared/data.raw" "$CLOUD/shared/data-$image.raw"
  WHO=admin set_property "$image" os_shutdown_timeout 0
  project=$(sql 'select id from keystone.project where name = "alpha"')
  WHO=admin api POST "$GLANCE/images/$image/members" "{member: \"$project\"}" > /dev/null
  WHO=admin create_flavor one 1 2> /dev/null || true # The flavor may already exist.
  sign_private_image "$image"
  create_used_instances 2 "$image" c1 $GOLDEN_CHANGED_MIB

  before=$(store_bytes)
  shelve_deduplicated "${IDS[@]}"
  unshelve_checked c2 "${IDS[@]}"
  check_store_idle "$before"

  before=$(store_bytes)
  WHO=admin shelve_deduplicated "${IDS[0]}"
  WHO=admin api DELETE "$GLANCE/images/$image"
  on controller quarry watch now > /dev/null
  WHO=admin unshelve_checked c1 "${IDS[0]}"
  check_store_idle "$before"
}

# A tenant snapshots an instance of a public image, and creates new instances from that snapshot. Their base_image_ref
# property refers to the public image, so only the Nova API identifies the golden image.
snapshot_as_base_image() {
  local source golden host id before desktops=() BASE_IMAGE_MIB=16
  create_used_instances 1 "$(seeded_data_image)" c1 16
  source=${IDS[0]}
  golden=$(snapshot "$source" golden)
  await_raw_image "$golden"
  for host in "${COMPUTES[@]}"; do desktops+=("$(start_create "$golden" "$host" one)"); done
  for id in "${desktops[@]}"; do
    settle "$id" ACTIVE
    cp "$CLOUD/shared/expected-$source.qcow2" "$CLOUD/shared/expected-$id.qcow2"
    guest_writes "$id" 200 $GOLDEN_CHANGED_MIB
  done

  before=$(store_bytes)
  shelve_deduplicated "${desktops[@]}"
  unshelve_checked c2 "${desktops[@]}"
  check_store_idle "$before"
}
