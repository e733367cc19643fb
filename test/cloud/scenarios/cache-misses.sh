# Nothing has cached the image. c1 uses Glance directly and c2 uses Quarry, and the rounds alternate between them.

scenario cold-boot
scenario cold-unshelve

COLD_ROUNDS=3
COLD_CHANGED_MIB=1024

# Starts Nova's helper processes on both hosts, so that the first round does not include their startup.
use_stock_nova_on_c1() {
  local host
  set_mode c1 off
  on_each "${COMPUTES[*]}" wait_for_node
  for host in "${COMPUTES[@]}"; do delete_server "$(create "$(image_id tiny)" "$host")"; done
}

# compare_with_stock WHAT MAX_PERCENT: compares the medians of the caller's arrays "quarry" and "stock".
compare_with_stock() {
  local percent=$((100 * $(median "${quarry[@]}") / $(median "${stock[@]}")))
  echo "TIMING $1, in ms: stock Nova ${stock[*]}; with Quarry ${quarry[*]} ($percent%)"
  [ $percent -le "$2" ] || fail "$1 took $percent% of stock Nova's time"
}

# time_create IMAGE HOST: prints how many milliseconds an instance takes to become active, and deletes it.
time_create() {
  local start id
  sync
  start=$(now_ms)
  id=$(start_create "$1" "$2" big)
  POLL_SECONDS=0.2 wait_until $ACTION_SECONDS has_status "$id" ACTIVE >&2
  echo $(($(now_ms) - start))
  { check_guest "$id"; delete_server "$id"; on "$2" rm -f "$(base_of "$1")"; } >&2
}

# A tenant uploads an image directly to Glance, so no gateway has seen it.
cold_boot() {
  local image stock=() quarry=()
  build_large_image large
  use_stock_nova_on_c1
  for _ in $(seq $COLD_ROUNDS); do
    image=$(upload cold large.qcow2 qcow2 private)
    stock+=("$(time_create "$image" c1)")
    quarry+=("$(time_create "$image" c2)")
    prints 'not cached' c2 quarry explain "$image" || fail "explain does not report the cache miss"
    api DELETE "$GLANCE/images/$image"
    on_each "${COMPUTES[*]}" trim_xfs
  done
  compare_with_stock 'First boot of a private image' 125
}

# time_cold_unshelve SERVER HOST: shelves the stopped instance on c1, and prints the unshelve time in milliseconds.
time_cold_unshelve() {
  local snapshot
  shelve "$1" >&2
  snapshot=$(shelved_image "$1")
  ! has_raw_image "$snapshot" || missed "the seeder has already read the snapshot"
  time_task "$1" start_unshelve "$1" "$2"
  { settle "$1" ACTIVE; check_guest "$1"; stop_guest "$1"; on "$2" rm -f "$(base_of "$snapshot")"; } >&2
}

# A single uncached unshelve waits for the seeder, because its prepared disk saves Nova's conversion and rebase.
cold_unshelve() {
  local image id since stock=() quarry=()
  # The seeder reads a snapshot that is not recent only on demand.
  configure_seeder 'pins.recentMs = "1s"'
  build_large_image large
  image=$(new_image large.qcow2)
  await_raw_image "$image"
  use_stock_nova_on_c1
  cache_image c2 "$image"
  for _ in $(seq $COLD_ROUNDS); do
    id=$(create "$image" c1 big)
    stop_guest "$id"
    change_disk "$id" c1 $COLD_CHANGED_MIB
    stock+=("$(time_cold_unshelve "$id" c1)")
    since=$(log_position)
    quarry+=("$(time_cold_unshelve "$id" c2)")
    check_prepared "$id" c2 "$since"
    delete_server "$id"
    on_each "${COMPUTES[*]}" trim_xfs
  done
  compare_with_stock 'Uncached unshelve' 99
}
