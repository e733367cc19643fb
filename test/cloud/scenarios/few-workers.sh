# Each transfer holds one of Glance's few workers. These scenarios compare Quarry with Nova alone in the same run.

glance_workers() { on controller crudini --get /etc/glance/glance-api-uwsgi.ini uwsgi processes; }

# downloaded_kib LOG_POSITION: prints the size of all downloads from Glance that have ended since that time.
downloaded_kib() { glance_log "$1" | awk '$2 == "GET" && $3 ~ /file$/ { sum += $7 } END { printf "%d", sum / 1024 }'; }

# while_listing COMMAND...: a user lists her images each second meanwhile. Sets SLOWEST_MS and FAILED_LISTINGS.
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
  is_seeder_reading || missed "the seeder has read all images"
}

# The seeder finds more new public images than Glance has workers. Each is larger than the buffers on its way.
scenario seeder-first-start
seeder_first_start() {
  local alone_ms seconds=30
  on controller systemctl stop quarry-seeder
  for _ in $(seq $(($(glance_workers) + 1))); do
    head -c 64M /dev/urandom > "$CLOUD/shared/unread.raw"
    new_image unread.raw
  done
  while_listing sleep $seconds
  alone_ms=$SLOWEST_MS
  while_listing start_slow_seeder $seconds
  echo "TIMING The slowest listing takes $alone_ms ms without a seeder, and $SLOWEST_MS ms during its first start"
  [ "$FAILED_LISTINGS" = 0 ] || fail "$FAILED_LISTINGS listings have failed"
  [ "$SLOWEST_MS" -le $((alone_ms + 2000)) ] || fail "the seeder delays a listing by more than 2 s"
}

BUSY_BASE_MIB=8
BUSY_CHANGED_MIB=24

# Nova may refuse or fail an action here. The caller counts the results.
try_shelve() { act "$1" '{shelve: null}' || true; }
try_unshelve() { begin_unshelve "$1" "$(cat "$CLOUD/guest-$1.target")" || true; }

# all_at_once FUNCTION SERVER...
all_at_once() {
  local id
  on_each "${*:2}" "$1"
  for id in "${@:2}"; do wait_for_idle "$id"; done
}

# with_status STATUS SERVER...: prints those that have it.
with_status() { local id; for id in "${@:2}"; do if has_status "$id" "$1"; then echo "$id"; fi; done; }

is_ready() {
  on controller curl -s --unix-socket /var/lib/quarry/control.sock http://quarry/v1/shelved |
    jq -e --arg id "$1" 'any(.snapshots[]; .image == $id and .unready == null)' > /dev/null
}

# busy_day LABEL IMAGE SECONDS [FUNCTION]: twice as many instances as workers are shelved at once, and later unshelved
# on the other host. A transfer takes SECONDS while all workers are busy. FUNCTION runs for each snapshot at night.
# Sets FAILED_SHELVES, FAILED_UNSHELVES, DAY_KIB, and SLOWEST_MS of the morning.
busy_day() {
  local workers host id since start evening_kib all=() shelved=() running=()
  workers=$(glance_workers)
  for host in "${COMPUTES[@]}"; do
    used_instances "$workers" "$2" "$host" $BUSY_CHANGED_MIB
    for id in "${IDS[@]}"; do other_host "$host" > "$CLOUD/guest-$id.target"; done
    all+=("${IDS[@]}")
  done
  slow_store "$((workers * (BUSY_BASE_MIB + BUSY_CHANGED_MIB) * 8400 / $3))kbit"

  since=$(log_position) start=$SECONDS
  while_listing all_at_once try_shelve "${all[@]}"
  mapfile -t shelved < <(with_status SHELVED_OFFLOADED "${all[@]}")
  FAILED_SHELVES=$((${#all[@]} - ${#shelved[@]}))
  echo "TIMING $1, evening: $FAILED_SHELVES of ${#all[@]} shelves fail, in $((SECONDS - start)) s." \
    "Slowest listing $SLOWEST_MS ms, $FAILED_LISTINGS failed"
  [ ${#shelved[@]} -gt 0 ] || fail "no shelve has succeeded"
  for id in "${shelved[@]}"; do "${4:-true}" "$(shelved_image "$id")"; done
  evening_kib=$(downloaded_kib "$since")

  start=$SECONDS
  while_listing all_at_once try_unshelve "${shelved[@]}"
  mapfile -t running < <(with_status ACTIVE "${shelved[@]}")
  FAILED_UNSHELVES=$((${#shelved[@]} - ${#running[@]}))
  DAY_KIB=$(downloaded_kib "$since")
  echo "TIMING $1, morning: $FAILED_UNSHELVES of ${#shelved[@]} unshelves fail, in $((SECONDS - start)) s." \
    "Slowest listing $SLOWEST_MS ms, $FAILED_LISTINGS failed"
  echo "TIMING $1, from the store: $evening_kib KiB until the morning, and $((DAY_KIB - evening_kib)) KiB in it"
  fast_link controller
  for id in "${running[@]}"; do check_disk "$id"; done
}

await_ready() { POLL_SECONDS=2 wait_until 300 is_ready "$1"; }

# Half of the shelves wait for a worker. With long transfers they wait for more than 60 s, which fails with Nova too.
scenario busy-day compare_busy_days 30
scenario busy-day-long-transfers compare_busy_days 80
compare_busy_days() {
  local image failed_shelves failed_unshelves day_kib BASE_IMAGE_MIB=$BUSY_BASE_MIB
  image=$(seeded_data_image)
  busy_day Quarry "$image" "$1" await_ready
  figure prepared.listing "$SLOWEST_MS"
  failed_shelves=$FAILED_SHELVES failed_unshelves=$FAILED_UNSHELVES day_kib=$DAY_KIB

  delete_everything
  use_mode off
  on controller systemctl stop quarry-seeder
  image=$(data_image)
  busy_day 'Nova alone' "$image" "$1"
  figure off.listing "$SLOWEST_MS"
  [ "$failed_shelves" -le "$FAILED_SHELVES" ] || fail "more shelves fail with Quarry than with Nova alone"
  [ "$failed_unshelves" = 0 ] || fail "$failed_unshelves unshelves have failed with Quarry"
  # A check of a token requests no data, but haproxy counts the headers of the answer.
  [ "$day_kib" -le 64 ] || fail "$day_kib KiB have left the store with Quarry"
}
