# The node of a host is down, and Glance works. Nova must complete each action as it does alone.

other_host() { if [ "$1" = c1 ]; then echo c2; else echo c1; fi; }
says() { { on "${@:2}" 2>&1 || true; } | tr -s '\n ' ' ' | grep "$1"; }

# check_outage_is_seen HOST
check_outage_is_seen() {
  says "only passes Nova's requests" "$1" quarry status || fail "status on $1 does not name the outage"
  says "only passes Nova's requests" "$1" quarry doctor --quick || fail "doctor on $1 does not name the outage"
  POLL_SECONDS=2 within 120 says "Problems .*$1" controller quarry status || fail "the seeder does not name $1"
}

for host in "${COMPUTES[@]}"; do scenario "node-stopped-$host" acts_without_node "$host"; done
acts_without_node() {
  local host=$1 image other to_migrate to_shelve to_unshelve to_rebuild new cached id
  image=$(seeded_data_image)
  other=$(BASE_IMAGE_MIB=24 seeded_data_image)
  to_migrate=$(WHO=admin begin_create "$other" any one "host: \"$(other_host "$host")\"")
  used_instances 3 "$image" "$host" 4
  to_shelve=${IDS[0]} to_unshelve=${IDS[1]} to_rebuild=${IDS[2]}
  settle "$to_migrate" ACTIVE
  expect_image "$to_migrate" "$other"
  guest_writes "$to_migrate" 64 4
  shelve "$to_unshelve"
  stop_node "$host"

  act "$to_shelve" '{shelve: null}'
  begin_unshelve "$to_unshelve" "$host"
  act "$to_rebuild" "{rebuild: {imageRef: \"$image\"}}" > /dev/null
  WHO=admin act "$to_migrate" "{migrate: {host: \"$host\"}}"
  new=$(begin_create "$other" "$host" one)
  cached=$(begin_create "$image" "$host" one)
  settle "$to_shelve" SHELVED_OFFLOADED
  settle "$to_migrate" VERIFY_RESIZE
  for id in "$to_unshelve" "$to_rebuild" "$new" "$cached"; do settle "$id" ACTIVE; done
  ! on "$host" systemctl is-active quarry-node || fail "the stopped node runs again"
  check_outage_is_seen "$host"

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
  on "$1" systemctl restart quarry-node || true # A node with wrong settings does not start.
}

# begin_outage HOST KIND
begin_outage() {
  case $2 in
    stopped)
      stop_node "$1"
      ! on "$1" systemctl stop quarry-gateway.socket || fail "the socket of $1 can be stopped" ;;
    mistyped) with_settings "$1" '[cache]\nmaxBites = "1GiB"' ;;
    misdirected) with_settings "$1" '[gateway]\nglance = "https://controler:9292"' ;;
    frozen) on "$1" systemctl kill -s STOP quarry-node ;;
    crashing)
      for _ in 1 2; do wait_for_node "$1"; disturb "$1" kill-node; done
      on "$1" systemd-run -q --collect --unit scenario-crashes \
        sh -c 'for _ in $(seq 40); do sleep 15; systemctl kill -s KILL quarry-node; done' ;;
  esac
}

# moves_in_outage HOST KIND IMAGE: an instance is created, shelved and unshelved.
moves_in_outage() {
  local start
  begin_outage "$1" "$2"
  start=$(now_ms)
  on "$1" curl -sS --max-time 60 -o /dev/null $GATEWAY
  echo "TIMING $1 answers after $(($(now_ms) - start)) ms"
  says "only passes Nova's requests" "$1" quarry status || fail "status on $1 does not name the outage"
  used_instances 1 "$3" "$1" 4
  shelve "${IDS[0]}"
  unshelve "${IDS[0]}" "$1"
  check_disk "${IDS[0]}"
  [ "$2" != stopped ] || ! on "$1" systemctl is-active quarry-node || fail "the stopped node runs again"
  [ "$2" != frozen ] || wait_for_node "$1" # The watchdog restarts it.
  on "$1" systemctl stop 'scenario-*'
  with_settings "$1" ''
}

for kind in stopped mistyped misdirected frozen crashing; do scenario "nodes-$kind" outage_of_all $kind; done
outage_of_all() {
  local image
  image=$(BASE_IMAGE_MIB=8 data_image)
  on_each "${COMPUTES[*]}" moves_in_outage "$1" "$image"
}

# The file with all settings of the gateway is damaged, and the node is disabled. Then the hosts boot.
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
  used_instances 1 "$2" "$1" 4
  check_disk "${IDS[0]}"
}
