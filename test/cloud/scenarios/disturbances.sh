# Kills, restarts or upgrades Quarry in the middle of a transfer. The action may fail, and is then repeated.
# The guest must keep its data. A slow link makes the transfer last a minute or more.

# Lower limits for the size of a snapshot of the tiny guest, and for the new data in it.
SNAPSHOT_BYTES=50000000
NEW_BYTES=8000000

# An upgrade restarts the node. The scenario upgrade-long-unshelve does that during an unshelve.
for how in kill-node upgrade; do scenario "shelve-$how" disturb_shelve $how; done
for how in kill-node kill-writer kill-both restart-writer; do scenario "unshelve-$how" disturb_unshelve $how; done

disturb() {
  case $2 in
    kill-node) on "$1" systemctl kill -s KILL quarry-node ;;
    kill-writer) on "$1" systemctl kill -s KILL quarry-writer ;;
    kill-both) on "$1" systemctl kill -s KILL quarry-node quarry-writer ;;
    restart-writer) on "$1" systemctl restart quarry-writer ;;
    upgrade) install_package "$1" ;;
  esac
}

unit_state() { on "$1" systemctl show -p ActiveState -p InvocationID "$2"; }
has_unit_changed() { [ "$(unit_state "$1" "$2")" != "$3" ]; }
has_passed() { [ "$(link_bytes "$1" "$2")" -gt "$3" ]; }

# interrupt HOST HOW tx|rx END_BYTES: disturbs Quarry, and then makes the link fast again.
# The transfer cannot be complete before the counter of the link reaches END_BYTES. The service must stop before that.
interrupt() {
  local unit=quarry-node before disturbance
  if [[ $2 == *-writer || $2 == *-both ]]; then
    unit=quarry-writer
    within 30 on "$1" systemctl is-active -q $unit || missed "the writer is not running"
  fi
  before=$(unit_state "$1" $unit)
  disturb "$1" "$2" &
  disturbance=$!
  POLL_SECONDS=0.2 within 120 has_unit_changed "$1" $unit "$before" || missed "$2 did not stop $unit"
  if has_passed "$1" "$3" "$4"; then missed "the transfer may have ended before $2"; fi
  wait $disturbance
  fast_link "$1"
}

has_glance_received() {
  local image
  image=$(shelved_image "$1") || return 1
  [ "$(stat -c %s "$CLOUD/controller/var/lib/glance/images/$image" 2> /dev/null || echo 0)" -gt "$2" ]
}

# interrupt_shelve SERVER HOW: the instance is on c1. It is shelved at the end, by a second attempt if necessary.
interrupt_shelve() {
  local end=$(($(link_bytes c1 tx) + SNAPSHOT_BYTES))
  slow_link c1 4mbit
  act "$1" '{shelve: null}'
  within 200 has_glance_received "$1" 3000000 || missed "Glance did not receive the start of the snapshot"
  interrupt c1 "$2" tx $end
  wait_for_idle "$1"
  echo "After $2: $(state_of "$1"), snapshots: $(snapshots_of "$1" | jq -c '[.images[] | {status, size}]')"
  wait_for_node c1
  has_status "$1" SHELVED_OFFLOADED || shelve "$1"
}

disturb_shelve() {
  local id
  id=$(create "$(image_id tiny)" c1)
  interrupt_shelve "$id" "$1"
  unshelve "$id" c1
  check_guest "$id"
}

# With a second copy, both hosts would have each snapshot, and no download would be slow.
keep_one_copy() { configure_seeder $'[pins]\nshelvedCopies = 1'; }

# Nova's own file is no sign: for a prepared disk it can appear only at the end.
is_downloading() {
  on "$1" curl -s --unix-socket /var/lib/quarry/control.sock http://quarry/v1/status |
    jq -e '.activity.downloads | length > 0' > /dev/null
}

# begin_slow_unshelve SERVER: returns when c2 has received the first part of the new data. It needs `keep_one_copy`.
begin_slow_unshelve() {
  slow_link c2 1mbit
  begin_unshelve "$1" c2
  within 200 is_downloading c2 || missed "Nova did not start to download the snapshot"
  within 60 has_passed c2 rx $(($(link_bytes c2 rx) + 500000)) || missed "c2 does not receive the snapshot"
}

disturb_unshelve() {
  local id image end
  keep_one_copy
  image=$(image_id tiny)
  cache_image c2 "$image"
  id=$(create "$image" c1)
  shelve "$id"
  end=$(($(link_bytes c2 rx) + NEW_BYTES))
  begin_slow_unshelve "$id"
  interrupt c2 "$1" rx $end
  wait_for_idle "$id"
  echo "After $1: $(state_of "$id")"
  wait_for_node c2
  has_status "$id" ACTIVE || unshelve "$id" c2
  check_guest "$id"
}
