# Tests live migration and evacuation of instances with prepared disks, whole base files and lazy base files.

for kind in prepared whole lazy; do
  scenario $kind-live-migration live_migration $kind
  scenario $kind-evacuation evacuation $kind
done

# image_to_move KIND: prints the ID of an image that no host has in _base. Saves the raw contents as padded.raw.
image_to_move() { if [ "$1" = lazy ]; then image_for_slow_hosts c1 c2; else padded_image tiny; fi; }

# instance_to_move KIND IMAGE: prints the ID of a running instance that is not tied to an availability zone.
instance_to_move() {
  local id since
  id=$(create "$2" any)
  if [ "$1" = prepared ]; then
    shelve "$id"
    since=$(log_position)
    act "$id" '{unshelve: null}'
    settle "$id" ACTIVE
    check_guest "$id"
    check_prepared "$id" "$(host_of "$id")" "$since"
  fi >&2
  echo "$id"
}

# check_moved KIND IMAGE SERVER HOST: checks that the guest boots on HOST, and that the completed base file there
# matches the image.
check_moved() {
  [ "$(host_of "$3")" = "$4" ] || fail "the instance is not on $4"
  check_guest "$3"
  [ "$1" != lazy ] || check_lazy "$4" "$2"
  on_each "${COMPUTES[*]}" fast_link
  check_base "$4" "$2" padded.raw
}

# live_migration KIND
live_migration() {
  local image id target
  image=$(image_to_move "$1")
  id=$(instance_to_move "$1" "$image")
  target=$(other_host "$(host_of "$id")")
  WHO=admin act "$id" "{\"os-migrateLive\": {host: \"$target\", block_migration: \"auto\"}}"
  settle "$id" ACTIVE
  act "$id" '{reboot: {type: "HARD"}}'
  settle "$id" ACTIVE
  check_moved "$1" "$image" "$id" "$target"
}

# force_down HOST true|false
force_down() {
  local service WHO=admin
  service=$(api GET "$NOVA/os-services?binary=nova-compute&host=$1" | jq -er '.services[0].id')
  api PUT "$NOVA/os-services/$service" "{forced_down: $2}" > /dev/null
}

# Nova rejects clearing forced_down until the host has deleted its old copy of the instance.
restore_host() { on "$1" systemctl start nova-compute; POLL_SECONDS=2 wait_until 200 force_down "$1" false; }

# evacuation KIND: Nova rebuilds an evacuated instance from its image, so the disk must not contain the snapshot's data.
evacuation() {
  local image id source target
  image=$(image_to_move "$1")
  id=$(instance_to_move "$1" "$image")
  source=$(host_of "$id")
  target=$(other_host "$source")
  # shellcheck disable=SC2064 # the variable is local
  trap "restore_host $source" EXIT
  on "$source" systemctl stop nova-compute
  on "$source" virsh destroy "$id"
  force_down "$source" true
  WHO=admin act "$id" "{evacuate: {host: \"$target\"}}"
  settle "$id" ACTIVE
  expect_new_disk "$id"
  check_moved "$1" "$image" "$id" "$target"
}
