# Kills, restarts or upgrades Quarry in the middle of a transfer, which a slow link stretches to a minute or more.
# The Nova action is allowed to fail and is then retried, but the guest must not lose data.

# Lower bounds on the size of the tiny guest's snapshot, and on the new data in it.
SNAPSHOT_BYTES=50000000
NEW_BYTES=8000000

# An upgrade restarts the node. The upgrade-long-unshelve scenario covers an upgrade during an unshelve.
for kind in kill-node upgrade; do scenario "shelve-$kind" disrupt_shelve $kind; done
for kind in kill-node kill-writer kill-both restart-writer; do scenario "unshelve-$kind" disrupt_unshelve $kind; done

disrupt() {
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
has_transferred() { [ "$(link_bytes "$1" "$2")" -gt "$3" ]; }

# interrupt HOST KIND tx|rx END_BYTES: disrupts Quarry, then removes the link's rate limit.
# The transfer cannot complete before the link's byte counter reaches END_BYTES, so the service must stop before then.
interrupt() {
  local unit=quarry-node before disruption
  if [[ $2 == *-writer || $2 == *-both ]]; then
    unit=quarry-writer
    within 30 on "$1" systemctl is-active -q $unit || missed "the disk writer is not running"
  fi
  before=$(unit_state "$1" $unit)
  disrupt "$1" "$2" &
  disruption=$!
  POLL_SECONDS=0.2 within 120 has_unit_changed "$1" $unit "$before" || missed "$2 did not stop $unit"
  if has_transferred "$1" "$3" "$4"; then missed "the transfer may have finished before $2"; fi
  wait $disruption
  fast_link "$1"
}

has_glance_received() {
  local image
  image=$(shelved_image "$1") || return 1
  [ "$(stat -c %s "$CLOUD/controller/var/lib/glance/images/$image" 2> /dev/null || echo 0)" -gt "$2" ]
}

# interrupt_shelve SERVER KIND: disrupts the shelve of an instance on c1, and retries the shelve if it failed.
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

disrupt_shelve() {
  local id
  id=$(create "$(image_id tiny)" c1)
  interrupt_shelve "$id" "$1"
  unshelve "$id" c1
  check_guest "$id"
}

# With a second replica, both hosts would hold every snapshot, so no download would be slow.
use_one_replica() { configure_seeder $'[pins]\nshelvedReplicas = 1'; }

# Queries the node instead of checking for Nova's download file, which for a prepared disk may not appear until the end.
is_downloading() {
  on "$1" curl -s --unix-socket /var/lib/quarry/control.sock http://quarry/v1/status |
    jq -e '.activity.downloads | length > 0' > /dev/null
}

# start_slow_unshelve SERVER: returns once c2 has received the first part of the new data. Requires use_one_replica.
start_slow_unshelve() {
  slow_link c2 1mbit
  start_unshelve "$1" c2
  within 200 is_downloading c2 || missed "Nova did not start downloading the snapshot"
  within 60 has_transferred c2 rx $(($(link_bytes c2 rx) + 500000)) || missed "c2 is not receiving the snapshot"
}

disrupt_unshelve() {
  local id image end
  use_one_replica
  image=$(image_id tiny)
  cache_image c2 "$image"
  id=$(create "$image" c1)
  shelve "$id"
  end=$(($(link_bytes c2 rx) + NEW_BYTES))
  start_slow_unshelve "$id"
  interrupt c2 "$1" rx $end
  wait_for_idle "$id"
  echo "After $1: $(state_of "$id")"
  wait_for_node c2
  has_status "$id" ACTIVE || unshelve "$id" c2
  check_guest "$id"
}
