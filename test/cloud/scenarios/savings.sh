# shellcheck shell=bash
# The seeder's figure for the store's traffic must match haproxy's log, over a day that includes old snapshots, a cache
# miss and a prefetch.

scenario store-traffic

MAX_STORE_TRAFFIC_ERROR_PERCENT=2

reported_store_bytes() { on controller quarry status --json | jq -e .savings.week.sentBytes; }

# logged_store_bytes LOG_POSITION
logged_store_bytes() {
  glance_log "$1" | awk '$2 == "GET" && $3 ~ /\/file$/ && $5 ~ /^20[06]$/ { sum += $7 } END { printf "%d\n", sum }'
}

# is_store_traffic_right LOG_POSITION BYTES_REPORTED_BEFORE
is_store_traffic_right() {
  local logged reported
  logged=$(logged_store_bytes "$1")
  reported=$(($(reported_store_bytes) - $2))
  echo "haproxy logged $logged bytes, and the seeder reports $reported"
  [ $((100 * (logged > reported ? logged - reported : reported - logged))) -le $((MAX_STORE_TRAFFIC_ERROR_PERCENT * logged)) ]
}

store_traffic() {
  local image private id since before
  use_mode off
  image=$(seeded_data_image)
  create_used_instances 2 "$image" c1
  before=$(reported_store_bytes)
  on controller systemctl stop quarry-seeder
  for id in "${IDS[@]}"; do shelve "$id"; done

  since=$(log_position)
  on controller systemctl start quarry-seeder
  use_mode prepared
  POLL_SECONDS=3 wait_until 180 has_ready_snapshots 2
  for id in "${IDS[@]}"; do unshelve "$id" c2; done

  cache_image c1 "$(upload missed data.qcow2 qcow2 private)"
  private=$(upload prefetched data.qcow2 qcow2 private)
  on controller quarry prefetch "$private" --hosts c2
  POLL_SECONDS=2 wait_until 60 is_store_traffic_right "$since" "$before"
  on controller quarry status
  echo "TIMING $(is_store_traffic_right "$since" "$before")"
}
