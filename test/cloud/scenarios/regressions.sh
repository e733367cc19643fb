# Regression tests for bugs in which Quarry lost a disk or exposed data to another project.

# Alice rebuilds her instance from her own snapshot, whose name ends in "-shelved", and resizes it.
# Bob then boots the public base image on the host she moved to. He must get that image, not her disk.
scenario rebuild-poisons-cache
rebuild_poisons_cache() {
  local public id snapshot_id
  public=$(new_image)
  id=$(create "$public" any)
  snapshot_id=$(snapshot "$id" backup-shelved)
  rebuild "$id" "$snapshot_id"
  check_guest "$id"
  [ "$(backing_of "$id")" = "$(base_of "$snapshot_id")" ] || fail "the rebuilt disk is not based on the snapshot"
  resize "$id" large
  check_guest "$id"
  WHO=bob create "$public" "$(host_of "$id")"
}

# Leaves a stale disk on c2. During an unshelve, Nova creates the disk from the snapshot and then downloads the base
# image. If Glance is down at that point, the unshelve fails and the disk remains on c2. The guest then runs on c1 and
# is shelved again, which makes the disk on c2 stale.
leave_stale_disk() {
  local id=$1 image=$2 snapshot_id
  shelve "$id"
  snapshot_id=$(shelved_image "$id")
  # In the Kolla layout, the nova user does not exist on the host, and cannot reach the directory by its host path.
  on c2 systemd-run -q --collect --unit scenario-lock -p Type=notify --working-directory "$INSTANCES" \
    setpriv --reuid "$(nova_user c2)" python3 /shared/inside/hold-lock.py "locks/nova-$(cache_name "$image")"
  start_unshelve "$id" c2
  within 200 on c2 test -e "$(base_of "$snapshot_id")" -a -e "$INSTANCES/$id/disk" ||
    missed "Nova did not create the disk"
  on controller systemctl stop glance-api
  on c2 systemctl stop scenario-lock
  wait_for_idle "$id"
  has_status "$id" SHELVED_OFFLOADED || missed "the unshelve did not fail: the instance is $(state_of "$id")"
  start_glance
  unshelve "$id" c1
  check_guest "$id"
  shelve "$id"
}

# With the disk writer, the next unshelve on c2 must boot the latest disk instead of the stale one.
scenario crash-leaves-stale-disk-prepared
crash_leaves_stale_disk_prepared() {
  local id image
  # Disable the disk writer for now. It would place the base image before the disk, which prevents the failure.
  configure_node c2 gateway
  wait_for_node c2
  image=$(new_image)
  id=$(create "$image" c1)
  leave_stale_disk "$id" "$image"
  on c2 test -e "$INSTANCES/$id/disk" || missed "the failed unshelve left no disk"
  use_mode prepared
  unshelve_prepared "$id" c2
  on c2 test -e "$INSTANCES/$id/disk.quarry-stale" || fail "the stale disk was not kept as disk.quarry-stale"
}

# Without the disk writer, unshelves on c2 must fail and keep the snapshot until the operator deletes the stale disk.
scenario crash-leaves-stale-disk-gateway
crash_leaves_stale_disk_gateway() {
  local id image snapshot_id
  use_mode gateway
  image=$(new_image)
  id=$(create "$image" c1)
  leave_stale_disk "$id" "$image"
  on c2 test -e "$INSTANCES/$id/disk" || missed "the failed unshelve left no disk"
  snapshot_id=$(shelved_image "$id")
  start_unshelve "$id" c2
  settle "$id" SHELVED_OFFLOADED
  stop_node c2 # The standby must also reject the unshelve.
  start_unshelve "$id" c2
  settle "$id" SHELVED_OFFLOADED
  is_active_image "$snapshot_id" || fail "the snapshot was deleted"
  on c2 rm -r "${INSTANCES:?}/${id:?}"
  unshelve "$id" c2
  check_guest "$id"
}

# During an unshelve, the owner creates a second instance from the snapshot on the same host. Both instances must find
# the snapshot's files.
scenario second-instance-fails
second_instance_fails() {
  local id image snapshot_id second
  use_one_replica
  image=$(image_id tiny)
  cache_image c2 "$image"
  id=$(create "$image" c1)
  shelve "$id"
  snapshot_id=$(shelved_image "$id")
  start_slow_unshelve "$id"
  second=$(start_create "$snapshot_id" c2)
  expect_disk_of "$id" "$second"
  within 200 on c2 test -d "$INSTANCES/$second" || missed "Nova did not start creating the second instance"
  is_downloading c2 || missed "the download finished before the second instance needed it"
  fast_link c2
  for id in "$id" "$second"; do settle "$id" ACTIVE; check_guest "$id"; done
}

# The operator runs "quarry seed" on Glance's image directory, which contains a private image. The command must either
# reject the directory or not share the image as public. This seeder uses its own data directory and port.
scenario readme-seeder-publishes-private
readme_seeder_publishes_private() {
  local private since images options=(--config /tmp/readme.toml --data /tmp/readme-seeder)
  head -c 1M /dev/urandom > "$CLOUD/shared/private.raw"
  private=$(upload private private.raw raw private)
  on controller sh -c 'rm -rf /tmp/readme-seeder; : > /tmp/readme.toml'
  since=$(log_position)
  on controller systemd-run -q --collect --unit scenario-seeder \
    quarry seed /var/lib/glance/images "${options[@]}" --listen /ip4/127.0.0.1/tcp/4797
  POLL_SECONDS=2 within 90 has_seeder_decided "${private:0:8}" "${options[@]}" || true
  if on controller systemctl is-active -q scenario-seeder; then
    images=$(on controller quarry images "${options[@]}") || missed "the seeder is not responding"
    if grep "${private:0:8}.*public" <<< "$images"; then fail "the private image is shared as public"; fi
  else
    on controller journalctl -u scenario-seeder -o cat --since "$since" | grep Glance ||
      missed "the seeder stopped without a message about Glance"
  fi
}

has_seeder_decided() {
  ! on controller systemctl is-active -q scenario-seeder || on controller quarry images "${@:2}" 2>&1 | grep -q "$1"
}
