# Live migration and evacuation of instances with prepared disks.

scenario prepared-live-migration live_migration
scenario prepared-evacuation evacuation

other_host() { if [ "$1" = c1 ]; then echo c2; else echo c1; fi; }

# instance_to_move IMAGE: prints the id of a running instance that has a prepared disk, and belongs to no zone.
instance_to_move() {
  local id since
  id=$(create "$1" any)
  {
    shelve "$id"
    since=$(log_position)
    act "$id" '{unshelve: null}'
    settle "$id" ACTIVE
    check_guest "$id"
    check_prepared "$id" "$(host_of "$id")" "$since"
  } >&2
  echo "$id"
}

live_migration() {
  local image id target
  image=$(seeded_image tiny.qcow2)
  id=$(instance_to_move "$image")
  target=$(other_host "$(host_of "$id")")
  WHO=admin act "$id" "{\"os-migrateLive\": {host: \"$target\", block_migration: \"auto\"}}"
  settle "$id" ACTIVE
  [ "$(host_of "$id")" = "$target" ] || fail "the instance is not on $target"
  act "$id" '{reboot: {type: "HARD"}}'
  settle "$id" ACTIVE
  check_guest "$id"
  check_base "$target" "$image" tiny.raw
}

# force_down HOST true|false
force_down() {
  local service WHO=admin
  service=$(api GET "$NOVA/os-services?binary=nova-compute&host=$1" | jq -er '.services[0].id')
  api PUT "$NOVA/os-services/$service" "{forced_down: $2}" > /dev/null
}

# Nova refuses this until the host has deleted its old copy of the instance.
bring_back() { on "$1" systemctl start nova-compute; POLL_SECONDS=2 wait_until 200 force_down "$1" false; }

# Nova starts an evacuated instance from its image. A disk with the bytes of an earlier snapshot would be wrong.
evacuation() {
  local image id source target
  image=$(seeded_image tiny.qcow2)
  id=$(instance_to_move "$image")
  source=$(host_of "$id")
  target=$(other_host "$source")
  # shellcheck disable=SC2064 # the variable is local
  trap "bring_back $source" EXIT
  on "$source" systemctl stop nova-compute
  on "$source" virsh destroy "$id"
  force_down "$source" true
  WHO=admin act "$id" "{evacuate: {host: \"$target\"}}"
  settle "$id" ACTIVE
  [ "$(host_of "$id")" = "$target" ] || fail "the instance is not on $target"
  expect_new_disk "$id"
  check_guest "$id"
  check_base "$target" "$image" tiny.raw
}
