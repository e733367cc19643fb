# Each transfer occupies one of Glance's few workers. These scenarios compare Quarry with stock Nova in the same run.

glance_workers() { on controller crudini --get /etc/glance/glance-api-uwsgi.ini uwsgi processes; }

# downloaded_kib LOG_POSITION: prints the total size of the Glance downloads that have finished since LOG_POSITION.
downloaded_kib() { glance_log "$1" | awk '$2 == "GET" && $3 ~ /file$/ { sum += $7 } END { printf "%d", sum / 1024 }'; }

# while_listing COMMAND...: runs a command while a user lists images once a second. Sets SLOWEST_MS and FAILED_LISTINGS.
while_listing() {
  local file=$CLOUD/listings lister
  rm -f "$file.done"
  until [ -e "$file.done" ]; do
    request -o /dev/null -w '%{http_code} %{time_total}\n' "$GLANCE/images" || true
    sleep 1
  done > "$file" &
  lister=$!
  "$@"
  touch "$file.done"
  wait $lister
  SLOWEST_MS=$(awk '$2 > max { max = $2 } END { printf "%d", max * 1000 }' "$file")
  FAILED_LISTINGS=$(grep -vc '^200 ' "$file" || true)
}

is_seeder_reading() { [ "$(seeder_metric quarry_watch_reads)" -ge 1 ]; }

start_slow_seeder() {
  configure_seeder $'[watch]\nbytesPerSecond = "1MiB/s"'
  POLL_SECONDS=2 wait_until 120 is_seeder_reading
  sleep "$1"
  is_seeder_reading || missed "the seeder has already finished reading all images"
}

# The seeder finds more new public images than Glance has workers. Each image is too large to fit in the buffers between
# Glance and the seeder.
scenario seeder-first-start
seeder_first_start() {
  local baseline_ms seconds=30
  on controller systemctl stop quarry-seeder
  for _ in $(seq $(($(glance_workers) + 1))); do
    head -c 64M /dev/urandom > "$CLOUD/shared/unread.raw"
    new_image unread.raw
  done
  while_listing sleep $seconds
  baseline_ms=$SLOWEST_MS
  while_listing start_slow_seeder $seconds
  echo "TIMING Slowest image listing: $baseline_ms ms without a seeder, $SLOWEST_MS ms during the seeder's first start"
  [ "$FAILED_LISTINGS" = 0 ] || fail "$FAILED_LISTINGS image listings failed"
  [ "$SLOWEST_MS" -le $((baseline_ms + 2000)) ] || fail "the seeder delayed an image listing by more than 2 s"
}

BUSY_BASE_MIB=8
BUSY_CHANGED_MIB=24

# These actions are allowed to be rejected or to fail. The caller counts the failures.
try_shelve() { act "$1" '{shelve: null}' || true; }
try_unshelve() { start_unshelve "$1" "$(cat "$CLOUD/guest-$1.target")" || true; }

# run_concurrently FUNCTION SERVER...
run_concurrently() {
  local id
  on_each "${*:2}" "$1"
  for id in "${@:2}"; do wait_for_idle "$id"; done
}

# with_status STATUS SERVER...: prints the servers that have this status.
with_status() { local id; for id in "${@:2}"; do if has_status "$id" "$1"; then echo "$id"; fi; done; }

is_ready() {
  on controller curl -s --unix-socket /var/lib/quarry/control.sock http://quarry/v1/shelved |
    jq -e --arg id "$1" 'any(.snapshots[]; .image == $id and .unready == null)' > /dev/null
}

# mass_shelve LABEL IMAGE SECONDS: concurrently shelves twice as many instances as Glance has workers. A transfer takes
# SECONDS while all workers are busy, and the link to Glance stays that slow.
# Sets SHELVED, FAILED_SHELVES, SHELVE_POSITION (a log position) and the results of while_listing.
mass_shelve() {
  local workers host id start all=()
  workers=$(glance_workers)
  for host in "${COMPUTES[@]}"; do
    create_used_instances "$workers" "$2" "$host" $BUSY_CHANGED_MIB
    for id in "${IDS[@]}"; do other_host "$host" > "$CLOUD/guest-$id.target"; done
    all+=("${IDS[@]}")
  done
  slow_store "$((workers * (BUSY_BASE_MIB + BUSY_CHANGED_MIB) * 8400 / $3))kbit"

  SHELVE_POSITION=$(log_position) start=$SECONDS
  while_listing run_concurrently try_shelve "${all[@]}"
  mapfile -t SHELVED < <(with_status SHELVED_OFFLOADED "${all[@]}")
  FAILED_SHELVES=$((${#all[@]} - ${#SHELVED[@]}))
  echo "TIMING $1, mass shelve: $FAILED_SHELVES of ${#all[@]} shelves failed, in $((SECONDS - start)) s." \
    "Slowest listing $SLOWEST_MS ms, $FAILED_LISTINGS failed"
  [ ${#SHELVED[@]} -gt 0 ] || fail "all shelves failed"
}

# busy_day LABEL IMAGE SECONDS [FUNCTION]: runs mass_shelve, then unshelves each instance on the other host. FUNCTION is
# called for each snapshot between the two phases.
# Sets FAILED_SHELVES, FAILED_UNSHELVES, TOTAL_KIB, and SLOWEST_MS for the unshelve phase.
busy_day() {
  local id start shelve_kib running=()
  mass_shelve "$1" "$2" "$3"
  for id in "${SHELVED[@]}"; do "${4:-true}" "$(shelved_image "$id")"; done
  shelve_kib=$(downloaded_kib "$SHELVE_POSITION")

  start=$SECONDS
  while_listing run_concurrently try_unshelve "${SHELVED[@]}"
  mapfile -t running < <(with_status ACTIVE "${SHELVED[@]}")
  FAILED_UNSHELVES=$((${#SHELVED[@]} - ${#running[@]}))
  TOTAL_KIB=$(downloaded_kib "$SHELVE_POSITION")
  echo "TIMING $1, mass unshelve: $FAILED_UNSHELVES of ${#SHELVED[@]} unshelves failed, in $((SECONDS - start)) s." \
    "Slowest listing $SLOWEST_MS ms, $FAILED_LISTINGS failed"
  echo "TIMING $1, read from Glance: $shelve_kib KiB before the unshelves, $((TOTAL_KIB - shelve_kib)) KiB during them"
  fast_link controller
  for id in "${running[@]}"; do check_disk "$id"; done
}

await_ready() { POLL_SECONDS=2 wait_until 300 is_ready "$1"; }

# Half of the shelves wait for a worker. With long transfers they wait more than 60 s, so they fail even without Quarry.
scenario busy-day compare_busy_days 30
scenario busy-day-long-transfers compare_busy_days 80
compare_busy_days() {
  local image failed_shelves failed_unshelves total_kib BASE_IMAGE_MIB=$BUSY_BASE_MIB
  image=$(seeded_data_image)
  busy_day Quarry "$image" "$1" await_ready
  record_result prepared.listing "$SLOWEST_MS"
  failed_shelves=$FAILED_SHELVES failed_unshelves=$FAILED_UNSHELVES total_kib=$TOTAL_KIB

  delete_everything
  use_mode off
  on controller systemctl stop quarry-seeder
  image=$(data_image)
  busy_day 'Stock Nova' "$image" "$1"
  record_result off.listing "$SLOWEST_MS"
  [ "$failed_shelves" -le "$FAILED_SHELVES" ] || fail "more shelves failed with Quarry than without it"
  [ "$failed_unshelves" = 0 ] || fail "$failed_unshelves unshelves failed with Quarry"
  # A token check requests no image data, but haproxy counts the response headers.
  [ "$total_kib" -le 64 ] || fail "$total_kib KiB were read from the Glance store with Quarry"
}
