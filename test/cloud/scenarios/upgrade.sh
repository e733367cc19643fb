# Tests a rolling upgrade during unshelves, and removing and reinstalling the package. Every Nova action must succeed.
UNITS=(quarry-{seeder,node,standby,writer,fuse}.service quarry-{gateway,writer}.socket)

installed_version() { on "$1" quarry --version; }
versions_seen_by() { on "$1" quarry status --json | jq -r '[.versions[].version] | join(" ")'; }
sees_one_version() { [ "$(versions_seen_by "$1")" = "$(installed_version "$1")" ]; }
reports_outdated() { on "$1" quarry status | grep "outdated: .*$2"; }

# keep_moving SERVER HOST OTHER_HOST: unshelves alternately on the two hosts until the file "upgraded" exists.
keep_moving() {
  local to=$2 next=$3 last
  until [ -e "$CLOUD/upgraded" ]; do
    unshelve "$1" "$to"
    check_guest "$1"
    echo "$1" >> "$CLOUD/unshelves"
    [ -e "$CLOUD/upgraded" ] || shelve "$1"
    last=$to to=$next next=$last
  done
}

has_no_download() { ! is_downloading "$1"; }
has_unshelved() { [ "$(wc -l < "$CLOUD/unshelves")" -ge "$1" ]; }

# upgrade_during_unshelve HOST UNIT RECEIVER: upgrades HOST so that UNIT stops while RECEIVER is downloading a snapshot.
upgrade_during_unshelve() {
  local before upgrade end
  before=$(unit_state "$1" "$2")
  wait_until $ACTION_SECONDS has_no_download "$3"
  limit_device switch "$3" 1mbit # Throttles only inbound traffic, so shelves stay fast.
  within $ACTION_SECONDS is_downloading "$3" || missed "no unshelve is running on $3"
  end=$(($(link_bytes "$3" rx) + NEW_BYTES))
  disrupt "$1" upgrade &
  upgrade=$!
  POLL_SECONDS=0.2 wait_until 120 has_unit_changed "$1" "$2" "$before"
  ! has_transferred "$3" rx $end || missed "the download on $3 may have finished before the upgrade of $1"
  fast_link "$3"
  wait $upgrade
}

scenario upgrade-all-hosts
upgrade_all_hosts() {
  local image first second pid movers=() since
  cp "$(node "$CHECKOUT/tools/previous-build.ts")" "$CLOUD/shared/previous.deb"
  is_kolla none || build_image previous
  on_each "${HOSTS[*]}" install_package previous
  use_one_replica
  on_each "${COMPUTES[*]}" wait_for_node
  image=$(image_id tiny)
  first=$(start_create "$image" c1) second=$(start_create "$image" c2)
  on_each "$first $second" settle ACTIVE
  on_each "$first $second" check_guest
  on_each "$first $second" shelve
  rm -f "$CLOUD/upgraded"
  : > "$CLOUD/unshelves"
  since=$(log_position)
  keep_moving "$first" c2 c1 &
  movers+=($!)
  keep_moving "$second" c1 c2 &
  movers+=($!)

  upgrade_during_unshelve c1 quarry-node c1
  wait_until 60 reports_outdated c1 c2
  upgrade_during_unshelve controller quarry-seeder c2
  upgrade_during_unshelve c2 quarry-node c2
  wait_until $ACTION_SECONDS has_unshelved $(($(wc -l < "$CLOUD/unshelves") + 1))
  touch "$CLOUD/upgraded"
  for pid in "${movers[@]}"; do wait "$pid"; done
  on_each "${HOSTS[*]}" wait_until_upgraded
  echo "TIMING $(wc -l < "$CLOUD/unshelves") unshelves, none failed," \
    "$({ node_log c1 "$since"; node_log c2 "$since"; } | grep -c 'prepared the disk') with prepared disks"
}

wait_until_upgraded() { wait_for_node "$1"; wait_until 60 sees_one_version "$1"; }

# The slow link makes the transfer last more than a minute.
scenario upgrade-long-unshelve
upgrade_long_unshelve() {
  local id image since end
  use_one_replica
  image=$(image_id tiny)
  cache_image c2 "$image"
  id=$(create "$image" c1)
  shelve "$id"
  since=$(log_position) end=$(($(link_bytes c2 rx) + NEW_BYTES))
  start_slow_unshelve "$id"
  interrupt c2 upgrade rx $end
  settle "$id" ACTIVE
  check_guest "$id"
  check_prepared "$id" c2 "$since"
}

unit_states() { on "$1" systemctl show -p Id -p ActiveState -p UnitFileState "${UNITS[@]}"; }

# reinstall HOST: fails unless removing the package stops all services, and reinstalling it restores their states.
reinstall() {
  local before
  ! is_kolla "$1" || return 0 # Only the .deb package preserves service states.
  before=$(unit_states "$1")
  on "$1" dpkg --remove quarry
  ! unit_states "$1" | grep -x ActiveState=active || fail "a service on $1 is still running after the package was removed"
  install_package "$1"
  diff <(echo "$before") <(unit_states "$1") || fail "reinstalling did not restore the service states on $1"
}

check_removal_is_refused() {
  local before
  before=$(unit_states "$1")
  { purge_package "$1" 2>&1 || true; } | grep "endpoint_override = $GATEWAY" ||
    fail "the purge on $1 did not report Nova's endpoint_override setting"
  diff <(echo "$before") <(unit_states "$1") || fail "the refused removal changed the service states on $1"
}

# Runs in lazy mode, which uses all of Quarry's services.
scenario lazy-reinstall
lazy_reinstall() {
  local id
  on c1 systemctl start quarry-writer
  on_each "${COMPUTES[*]}" check_removal_is_refused
  on_each "${COMPUTES[*]}" set_endpoint ''
  on_each "${HOSTS[*]}" reinstall
  on_each "${COMPUTES[*]}" wait_for_node

  purge_package c2
  install_package c2
  ! unit_states c2 | grep -xE 'ActiveState=active|UnitFileState=enabled' ||
    fail "services are still active or enabled after a purge and reinstall"
  has_join_command
  join_cluster c2
  check_approved c2
  use_mode lazy

  id=$(create "$(image_id tiny)" c1)
  move_prepared "$id" c2
}
