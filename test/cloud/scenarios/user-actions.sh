# Tests common user actions before and after an unshelve. Each guest must find its disk intact.

scenario reboot-rescue-rebuild
reboot_rescue_rebuild() {
  local id
  id=$(create "$(image_id tiny)" c1)
  move_prepared "$id" c2
  act "$id" '{reboot: {type: "HARD"}}'
  settle "$id" ACTIVE
  check_guest "$id"
  act "$id" '{rescue: {}}' > /dev/null
  settle "$id" RESCUE
  wait_until $ACTION_SECONDS has_new_line "$id" c2
  act "$id" '{unrescue: null}'
  settle "$id" ACTIVE
  check_guest "$id"
  rebuild "$id" "$(new_image)"
  expect_new_disk "$id"
  check_guest "$id"
  move_prepared "$id" c1
}

scenario boot-from-snapshot
boot_from_snapshot() {
  local id snapshot_id child
  id=$(create "$(image_id tiny)" c1)
  move_prepared "$id" c2
  snapshot_id=$(snapshot "$id" snapshot)
  child=$(start_create "$snapshot_id" c1)
  expect_disk_of "$id" "$child"
  settle "$child" ACTIVE
  check_guest "$child"
  move_prepared "$child" c2
}

scenario resize-after-unshelve
resize_after_unshelve() {
  local id
  id=$(create "$(new_image)" any)
  shelve "$id"
  act "$id" '{unshelve: {availability_zone: null}}'
  settle "$id" ACTIVE
  check_guest "$id"
  resize "$id" large
  check_guest "$id"
  move_prepared "$id" c1
}

scenario ephemeral-swap-config-drive
ephemeral_swap_config_drive() {
  local id
  id=$(create "$(image_id tiny)" c1 extras 'config_drive: true')
  move_prepared "$id" c2
  [[ $(last_line "$id") == *vda,vdb,vdc* ]] || fail "the guest is missing its ephemeral disk or its swap disk"
}

scenario raw-base-image base_image_from tiny.raw
scenario compressed-base-image base_image_from tiny-compressed.qcow2
base_image_from() {
  local id
  id=$(create "$(new_image "$1")" c1)
  move_prepared "$id" c2
}

# check_backing SERVER IMAGE
check_backing() {
  [ "$(backing_of "$1")" = "$(base_of "$2")" ] || fail "unexpected backing file: $(backing_of "$1")"
  # Nova's rebase also sets the backing file of a disk that contains all data, so check that the guest reads from it.
  on "$(host_of "$1")" qemu-img map -U --output=json "$INSTANCES/$1/disk" |
    jq -e 'any(.depth == 1 and .data)' > /dev/null || fail "the disk of $1 contains its entire base image"
}

scenario deleted-base-image
deleted_base_image() {
  local id image
  image=$(new_image)
  id=$(create "$image" c1)
  await_raw_image "$image"
  WHO=admin api DELETE "$GLANCE/images/$image"
  move_prepared "$id" c1
  check_backing "$id" "$image"
  move "$id" c2
  move_prepared "$id" c1
  check_backing "$id" "$image"
}

scenario base-image-no-longer-shared
base_image_no_longer_shared() {
  local id image project
  image=$(WHO=bob upload shared tiny.qcow2 qcow2 shared)
  project=$(sql 'select id from keystone.project where name = "alpha"')
  WHO=bob api POST "$GLANCE/images/$image/members" "{member: \"$project\"}" > /dev/null
  id=$(create "$image" c1)
  move_prepared "$id" c1
  WHO=bob api DELETE "$GLANCE/images/$image/members/$project"
  # The new snapshot cannot borrow from the image, so Nova builds the disk.
  move "$id" c1
  check_backing "$id" "$image"
  move "$id" c2
}

# An operator pre-caches the images in Nova's image cache before the unshelve.
scenario precached-snapshot
precached_snapshot() {
  local id image
  image=$(new_image)
  id=$(create "$image" c1)
  shelve "$id"
  cache_image c2 "$image"
  cache_image c2 "$(shelved_image "$id")"
  unshelve "$id" c2
  check_guest "$id"
}

scenario shelved-by-admin
shelved_by_admin() {
  local id
  id=$(create "$(image_id tiny)" c1)
  WHO=admin move_prepared "$id" c2
}

# The user edits the snapshot's properties to refer to a different base image.
scenario edited-snapshot
edited_snapshot() {
  local id image other
  image=$(image_id tiny)
  other=$(new_image)
  id=$(create "$image" c1)
  shelve "$id"
  request -o /dev/null -X PATCH -H 'Content-Type: application/openstack-images-v2.1-json-patch' \
    -d "$(jq -n "[{op: \"replace\", path: \"/base_image_ref\", value: \"$other\"}]")" \
    "$GLANCE/images/$(shelved_image "$id")"
  unshelve_prepared "$id" c2
  [ "$(backing_of "$id")" = "$(base_of "$image")" ] || fail "unexpected backing file: $(backing_of "$id")"
}

scenario five-concurrent-unshelves
five_concurrent_unshelves() {
  local id ids=() image since
  image=$(new_image)
  for _ in {1..5}; do ids+=("$(start_create "$image" c1)"); done
  for id in "${ids[@]}"; do settle "$id" ACTIVE; check_guest "$id"; done
  for id in "${ids[@]}"; do act "$id" '{shelve: null}'; done
  for id in "${ids[@]}"; do settle "$id" SHELVED_OFFLOADED; done
  since=$(log_position)
  for id in "${ids[@]}"; do start_unshelve "$id" c2; done
  for id in "${ids[@]}"; do settle "$id" ACTIVE; check_guest "$id"; done
  for id in "${ids[@]}"; do check_prepared "$id" c2 "$since"; done
}
