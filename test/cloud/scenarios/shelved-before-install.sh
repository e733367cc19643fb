# Instances were shelved, and Nova created its own base files, before Quarry was installed. In a cloud that is declared
# a single host group, their snapshots must become ready, as must that of an instance that was running at the time.

scenario shelved-before-install

# Allows for OpenStack API traffic and manifests, which also use the controller's link.
MAX_OLD_SNAPSHOTS_MIB=4

# has_ready_snapshots COUNT
has_ready_snapshots() { on controller quarry status --json | jq -e ".readiness.readySnapshots == $1" > /dev/null; }

shelved_before_install() {
  local image id since before sent_mib
  configure_seeder 'pins.singleGroup = true'
  use_mode off
  on_each "${COMPUTES[*]}" stop_node
  on controller systemctl stop quarry-seeder
  image=$(data_image)
  cache_image c2 "$image"
  create_used_instances 3 "$image" c1
  for id in "${IDS[@]:1}"; do shelve "$id"; done

  on controller systemctl start quarry-seeder
  on_each "${COMPUTES[*]}" start_node
  use_mode prepared
  POLL_SECONDS=3 wait_until 180 has_ready_snapshots 2
  shelve "${IDS[0]}"
  POLL_SECONDS=3 wait_until 180 has_ready_snapshots 3
  on controller quarry status

  before=$(link_bytes controller tx)
  for id in "${IDS[@]}"; do
    since=$(log_position)
    unshelve "$id" c2
    check_prepared "$id" c2 "$since"
  done
  sent_mib=$((($(link_bytes controller tx) - before) >> 20))
  echo "TIMING Unshelved ${#IDS[@]} instances that predate the installation: the controller sent $sent_mib MiB"
  for id in "${IDS[@]}"; do check_disk "$id"; done
  [ $sent_mib -le $MAX_OLD_SNAPSHOTS_MIB ] || fail "$sent_mib MiB were read from the Glance store"
}
