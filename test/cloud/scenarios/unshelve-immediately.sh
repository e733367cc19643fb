# The user unshelves immediately after the shelve, for example to move an instance, while the seeder is still verifying
# the snapshot. The target host must wait for the signature, then prepare the disk with data from the host that shelved
# the instance.

scenario unshelve-immediately

# Allows for OpenStack API traffic and manifests, which also use the controller's link.
MAX_IMMEDIATE_MIB=16

unshelve_immediately() {
  local image id snapshot since before start sent_mib
  image=$(seeded_data_image)
  create_used_instances 1 "$image" c1 64
  id=${IDS[0]}
  # With these rate limits, verifying this small snapshot takes about as long as verifying 4 GiB without them.
  trap 'on controller quarry limits --origin-rate unlimited --download-rate unlimited' EXIT
  on controller quarry limits --origin-rate 2MiB/s --download-rate 2MiB/s
  shelve "$id"
  snapshot=$(shelved_image "$id")
  ! has_raw_image "$snapshot" || missed "the seeder published the raw image before the unshelve started"
  since=$(log_position)
  before=$(link_bytes controller tx)
  start=$SECONDS
  unshelve "$id" c2
  sent_mib=$((($(link_bytes controller tx) - before) >> 20))
  echo "TIMING Unshelved right after the shelve in $((SECONDS - start)) s: the controller sent $sent_mib MiB"
  check_disk "$id"
  check_prepared "$id" c2 "$since"
  [ $sent_mib -le $MAX_IMMEDIATE_MIB ] || fail "$sent_mib MiB were read from the Glance store"
}
