# The user unshelves right after the shelve, as she does to move an instance. The seeder still checks the snapshot.
# The host must wait for the signature, and then prepare the disk from the host that shelved it.

scenario unshelve-at-once

# The link also carries the requests to OpenStack, and the manifests.
MAX_AT_ONCE_MIB=16

unshelve_at_once() {
  local image id snapshot since before start sent_mib
  image=$(seeded_data_image)
  used_instances 1 "$image" c1 64
  id=${IDS[0]}
  # With these limits, the check of this small snapshot lasts about as long as that of 4 GiB without them.
  trap 'on controller quarry limits --origin-rate unlimited --download-rate unlimited' EXIT
  on controller quarry limits --origin-rate 2MiB/s --download-rate 2MiB/s
  shelve "$id"
  snapshot=$(shelved_image "$id")
  ! has_raw_image "$snapshot" || missed "the seeder was faster"
  since=$(log_position)
  before=$(link_bytes controller tx)
  start=$SECONDS
  unshelve "$id" c2
  sent_mib=$((($(link_bytes controller tx) - before) >> 20))
  echo "TIMING Unshelved right after the shelve in $((SECONDS - start)) s: the controller sent $sent_mib MiB"
  check_disk "$id"
  check_prepared "$id" c2 "$since"
  [ $sent_mib -le $MAX_AT_ONCE_MIB ] || fail "$sent_mib MiB left the store"
}
