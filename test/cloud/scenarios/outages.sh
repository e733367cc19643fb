# A host's node daemon is down while Glance is up. Every Nova action must complete as it would without Quarry.

other_host() { if [ "$1" = c1 ]; then echo c2; else echo c1; fi; }

# Matches the passthrough messages from both the standby and the node.
PASSTHROUGH="is in passthrough mode[a-z, ]* Nova's requests"

# prints_unwrapped PATTERN HOST COMMAND...: like prints, but the pattern can match across line breaks.
prints_unwrapped() { { on "${@:2}" 2>&1 || true; } | tr -s '\n ' ' ' | grep "$1"; }

# check_outage_is_reported HOST
check_outage_is_reported() {
  prints_unwrapped "$PASSTHROUGH" "$1" quarry status || fail "status on $1 did not report the outage"
  prints_unwrapped "$PASSTHROUGH" "$1" quarry doctor --quick || fail "doctor on $1 did not report the outage"
  POLL_SECONDS=2 within 120 prints_unwrapped "Problems .*$1" controller quarry status ||
    fail "status on the seeder did not report a problem with $1"
}

for host in "${COMPUTES[@]}"; do scenario "node-stopped-$host" actions_without_node "$host"; done
actions_without_node() {
  local host=$1 image other to_migrate to_shelve to_unshelve to_rebuild new cached id
  image=$(seeded_data_image)
  other=$(BASE_IMAGE_MIB=24 seeded_data_image)
  to_migrate=$(WHO=admin start_create "$other" any one "host: \"$(other_host "$host")\"")
  create_used_instances 3 "$image" "$host" 4
  to_shelve=${IDS[0]} to_unshelve=${IDS[1]} to_rebuild=${IDS[2]}
  settle "$to_migrate" ACTIVE
  expect_image "$to_migrate" "$other"
  guest_writes "$to_migrate" 64 4
  shelve "$to_unshelve"
  stop_node "$host"

  act "$to_shelve" '{shelve: null}'
  start_unshelve "$to_unshelve" "$host"
  act "$to_rebuild" "{rebuild: {imageRef: \"$image\"}}" > /dev/null
  WHO=admin act "$to_migrate" "{migrate: {host: \"$host\"}}"
  new=$(start_create "$other" "$host" one)
  cached=$(start_create "$image" "$host" one)
  settle "$to_shelve" SHELVED_OFFLOADED
  settle "$to_migrate" VERIFY_RESIZE
  for id in "$to_unshelve" "$to_rebuild" "$new" "$cached"; do settle "$id" ACTIVE; done
  ! on "$host" systemctl is-active quarry-node || fail "the stopped node was restarted"
  check_outage_is_reported "$host"

  start_node "$host"
  wait_for_node "$host"
  unshelve "$to_shelve" "$host"
  expect_image "$to_rebuild" "$image"
  expect_image "$cached" "$image"
  expect_image "$new" "$other"
  for id in "$to_shelve" "$to_unshelve" "$to_rebuild" "$to_migrate" "$new" "$cached"; do check_disk "$id"; done
}

# with_settings HOST TEXT: restarts the node with these settings, as configuration management would.
with_settings() {
  printf '%b\n' "$2" > "$CLOUD/$1/etc/quarry/quarry.d/scenario.toml"
  on "$1" systemctl restart quarry-node || true # A node with invalid settings fails to start.
}

# start_outage HOST KIND
start_outage() {
  case $2 in
    stopped)
      stop_node "$1"
      ! on "$1" systemctl stop quarry-gateway.socket || fail "quarry-gateway.socket on $1 allowed a manual stop" ;;
    mistyped) with_settings "$1" '[cache]\nmaxBites = "1GiB"' ;;
    misdirected) with_settings "$1" '[gateway]\nglance = "https://controler:9292"' ;;
    frozen) on "$1" systemctl kill -s STOP quarry-node ;;
    crashing)
      for _ in 1 2; do wait_for_node "$1"; disrupt "$1" kill-node; done
      on "$1" systemd-run -q --collect --unit scenario-crashes \
        sh -c 'for _ in $(seq 40); do sleep 15; systemctl kill -s KILL quarry-node; done' ;;
  esac
}

# move_during_outage HOST KIND IMAGE: creates, shelves and unshelves an instance during an outage of this kind.
move_during_outage() {
  local start
  start_outage "$1" "$2"
  start=$(now_ms)
  on "$1" curl -sS --max-time 60 -o /dev/null $GATEWAY
  echo "TIMING The gateway on $1 responded after $(($(now_ms) - start)) ms"
  prints_unwrapped "$PASSTHROUGH" "$1" quarry status || fail "status on $1 did not report the outage"
  create_used_instances 1 "$3" "$1" 4
  shelve "${IDS[0]}"
  unshelve "${IDS[0]}" "$1"
  check_disk "${IDS[0]}"
  [ "$2" != stopped ] || ! on "$1" systemctl is-active quarry-node || fail "the stopped node was restarted"
  [ "$2" != frozen ] || wait_for_node "$1" # The watchdog restarts it.
  on "$1" systemctl stop 'scenario-*'
  with_settings "$1" ''
}

for kind in stopped mistyped misdirected frozen crashing; do scenario "nodes-$kind" outage_of_all $kind; done
outage_of_all() {
  local image
  image=$(BASE_IMAGE_MIB=8 data_image)
  on_each "${COMPUTES[*]}" move_during_outage "$1" "$image"
}

# The hosts reboot with the node disabled and with an error in the file that contains all gateway settings.
scenario nodes-boot-without-settings
nodes_boot_without_settings() {
  local image
  image=$(BASE_IMAGE_MIB=8 data_image)
  on_each "${COMPUTES[*]}" boots_without_settings "$image"
}

boots_without_settings() {
  local file=$CLOUD/$1/etc/quarry/quarry.d/join.toml starts
  starts=$(nova_starts "$1")
  sed -i 's/^listen/lisen/' "$file"
  # shellcheck disable=SC2064 # the variables are local
  trap "sed -i 's/^lisen/listen/' '$file'; on $1 systemctl enable -q quarry-node" EXIT
  on "$1" systemctl disable -q quarry-node
  crash_host "$1"
  wait_until 300 has_nova_started "$1" "$starts"
  on "$1" systemctl is-active quarry-gateway.socket
  create_used_instances 1 "$2" "$1" 4
  check_disk "${IDS[0]}"
}
