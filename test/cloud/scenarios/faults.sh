# Situations in which Quarry once lost a disk, or gave data to another project.

# Alice rebuilds her instance from her own snapshot, whose name ends in "-shelved", and resizes it.
# Bob then starts the public base image on her new host. He must get that image, not her disk.
scenario rebuild-poisons-cache
rebuild_poisons_cache() {
  local public id copy
  public=$(new_image)
  id=$(create "$public" any)
  copy=$(snapshot "$id" backup-shelved)
  rebuild "$id" "$copy"
  check_guest "$id"
  [ "$(backing_of "$id")" = "$(base_of "$copy")" ] || fail "the rebuilt disk is not based on the snapshot"
  resize "$id" large
  check_guest "$id"
  WHO=bob create "$public" "$(host_of "$id")"
}

# Nova creates the disk from the snapshot, and then downloads the base image. If Glance is down at that moment,
# the unshelve fails and its disk stays on c2. The guest then runs on c1 and is shelved again, so that disk is old.
leave_old_disk() {
  local id=$1 image=$2 copy
  shelve "$id"
  copy=$(shelved_image "$id")
  # In Kolla's layout, the host does not know Nova's user, and that user cannot reach the directory from outside.
  on c2 systemd-run -q --collect --unit scenario-lock -p Type=notify --working-directory "$INSTANCES" \
    setpriv --reuid "$(nova_user c2)" python3 /shared/inside/hold-lock.py "locks/nova-$(cache_name "$image")"
  begin_unshelve "$id" c2
  within 200 on c2 test -e "$(base_of "$copy")" -a -e "$INSTANCES/$id/disk" || missed "Nova did not create the disk"
  on controller systemctl stop glance-api
  on c2 systemctl stop scenario-lock
  wait_for_idle "$id"
  has_status "$id" SHELVED_OFFLOADED || missed "the unshelve did not fail: the instance is $(state_of "$id")"
  start_glance
  unshelve "$id" c1
  check_guest "$id"
  shelve "$id"
}

# With the writer, the next unshelve on c2 must start the newest disk.
scenario crash-leaves-old-disk-prepared
crash_leaves_old_disk_prepared() {
  local id image
  # The writer would add the base image before the disk, so that failure could not happen.
  configure_node c2 gateway
  wait_for_node c2
  image=$(new_image)
  id=$(create "$image" c1)
  leave_old_disk "$id" "$image"
  on c2 test -e "$INSTANCES/$id/disk" || missed "the failed unshelve left no disk"
  use_mode prepared
  unshelve_prepared "$id" c2
  on c2 test -e "$INSTANCES/$id/disk.quarry-stale" || fail "the old disk is gone"
}

# Without the writer, the next unshelve on c2 must fail and keep the snapshot, until the operator deletes the old disk.
scenario crash-leaves-old-disk-gateway
crash_leaves_old_disk_gateway() {
  local id image copy
  use_mode gateway
  image=$(new_image)
  id=$(create "$image" c1)
  leave_old_disk "$id" "$image"
  on c2 test -e "$INSTANCES/$id/disk" || missed "the failed unshelve left no disk"
  copy=$(shelved_image "$id")
  begin_unshelve "$id" c2
  settle "$id" SHELVED_OFFLOADED
  stop_node c2 # The standby must refuse it, too.
  begin_unshelve "$id" c2
  settle "$id" SHELVED_OFFLOADED
  is_active_image "$copy" || fail "the snapshot is deleted"
  on c2 rm -r "$INSTANCES/$id"
  unshelve "$id" c2
  check_guest "$id"
}

# During an unshelve, the owner starts a second instance from the snapshot on the same host. Both must get its files.
scenario second-instance-fails
second_instance_fails() {
  local id image copy second
  keep_one_copy
  image=$(image_id tiny)
  cache_image c2 "$image"
  id=$(create "$image" c1)
  shelve "$id"
  copy=$(shelved_image "$id")
  begin_slow_unshelve "$id"
  second=$(begin_create "$copy" c2)
  expect_disk_of "$id" "$second"
  within 200 on c2 test -d "$INSTANCES/$second" || missed "Nova did not start to create the second instance"
  is_downloading c2 || missed "the download ended before the second instance needed it"
  fast_link c2
  for id in "$id" "$second"; do settle "$id" ACTIVE; check_guest "$id"; done
}

# The operator runs "quarry seed" on Glance's directory, which has a private image. The command must refuse that
# directory, or must not offer the image as public. It runs with a data directory and a port of its own.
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
    images=$(on controller quarry images "${options[@]}") || missed "the seeder does not answer"
    if grep "${private:0:8}.*public" <<< "$images"; then fail "the private image is offered as public"; fi
  else
    on controller journalctl -u scenario-seeder -o cat --since "$since" | grep Glance ||
      missed "the seeder stopped without a message about Glance"
  fi
}

has_seeder_decided() {
  ! on controller systemctl is-active -q scenario-seeder || on controller quarry images "${@:2}" 2>&1 | grep -q "$1"
}
