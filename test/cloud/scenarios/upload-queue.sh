# Tests the haproxy configuration in docs/upload-queue.md, which queues uploads and leaves one Glance worker free.

HAPROXY_CONFIG=$CLOUD/controller/etc/haproxy/haproxy.cfg

# Appends the manual's configuration to the Glance section, which is the last one, with only the server address changed.
# The caller must arrange for remove_upload_queue to run.
add_upload_queue() {
  cp "$HAPROXY_CONFIG" "$HAPROXY_CONFIG.original"
  {
    echo '  log-format "%ci %HM %HP status %ST bytes %B ms %Ta end %ts queue-ms %Tw glance-ms %Tr"'
    sed -n '/^```text/,/^```$/ { /^```/d; s/192\.0\.2\.11:9292/127.0.0.1:19292/; p }' "$CHECKOUT/docs/upload-queue.md"
    printf '%s\n' 'listen stats' '  bind 127.0.0.1:8404' '  stats uri /'
  } >> "$HAPROXY_CONFIG"
  on controller systemctl restart haproxy
}

remove_upload_queue() {
  mv "$HAPROXY_CONFIG.original" "$HAPROXY_CONFIG"
  on controller systemctl restart haproxy
}

# has_uploads QUEUED TOTAL: succeeds if haproxy reports this many queued uploads, and this many in total.
has_uploads() {
  on controller curl -s 'http://127.0.0.1:8404/;csv' | grep -q "^glance_uploads,BACKEND,$1,[0-9]*,$2,"
}

# logged_times LOG_POSITION REQUEST_PATTERN FIELD: prints a time from haproxy's log for each request, in ascending order.
logged_times() { glance_log "$1" | grep " $2 status " | grep -o " $3 [0-9]*" | cut -d ' ' -f 3 | sort -n; }

# The shelves of busy-day-long-transfers, half of which fail without the queue.
scenario upload-queue
upload_queue() {
  local image id waits queued_ms responses BASE_IMAGE_MIB=$BUSY_BASE_MIB
  trap 'fast_link controller; remove_upload_queue' EXIT
  add_upload_queue
  image=$(seeded_data_image)
  mass_shelve 'Upload queue' "$image" 80
  mapfile -t waits < <(logged_times "$SHELVE_POSITION" 'PUT .*/file' queue-ms)
  mapfile -t responses < <(logged_times "$SHELVE_POSITION" 'GET /v2/images' glance-ms)
  queued_ms=$(logged_times "$SHELVE_POSITION" 'GET /v2/images' queue-ms | tail -n 1)
  echo "TIMING Uploads waited in haproxy for ${waits[*]} ms"
  echo "TIMING ${#responses[@]} listings waited in haproxy for at most $queued_ms ms." \
    "Glance's response took $(median "${responses[@]}") ms (median), and at most ${responses[-1]} ms"
  [ "$FAILED_SHELVES" = 0 ] || fail "$FAILED_SHELVES shelves failed"
  for id in "${SHELVED[@]}"; do await_ready "$(shelved_image "$id")"; done
  echo "TIMING All ${#SHELVED[@]} snapshots are ready"
  [ "$(downloaded_kib "$SHELVE_POSITION")" -le 64 ] || fail "snapshots were read from the Glance store"
  [ "${waits[-1]}" -gt 60000 ] || missed "no upload waited longer than uWSGI would have allowed"
  [ "$FAILED_LISTINGS" = 0 ] || fail "$FAILED_LISTINGS image listings failed"
  # A listing that has to wait for an upload to finish takes about 50 s, whatever the machine's speed.
  [ "$SLOWEST_MS" -lt 20000 ] || fail "an image listing waited for a worker"
}

# set_token_lifetime [SECONDS]: sets the lifetime of new tokens, or restores the default.
set_token_lifetime() {
  if [ $# = 0 ]; then
    on controller crudini --del /etc/keystone/keystone.conf token expiration
  else
    on controller crudini --set /etc/keystone/keystone.conf token expiration "$1"
  fi
  on controller systemctl restart keystone
  POLL_SECONDS=2 wait_until 200 https -f --max-time 60 -o /dev/null "$KEYSTONE"
}

# upload_until FILE: keeps an upload running until the file exists.
upload_until() {
  local id
  id=$(api POST "$GLANCE/images" '{name: "slow", disk_format: "raw", container_format: "bare"}' | jq -er .id)
  until [ -e "$1" ]; do
    head -c 64K /dev/zero
    sleep 1
  done | request --max-time 900 -H 'Content-Type: application/octet-stream' -T - "$GLANCE/images/$id/file"
}

is_token_valid() { WHO=$1 api GET "$GLANCE/images" > /dev/null 2>&1; }

# Glance validates an upload's tokens only when it leaves the queue. The shelve succeeds if either the user's token or
# Nova's service token is still valid. Otherwise it fails, and the instance keeps its disk.
scenario upload-queue-token-expiry
upload_queue_token_expiry() {
  local image id slots user_expires service_expires both_expire since BASE_IMAGE_MIB=$BUSY_BASE_MIB
  local release=$CLOUD/release-uploads lifetime=120
  trap 'remove_upload_queue; set_token_lifetime; restart_nova c2; rm -f "$CLOUD/token-expiring"' EXIT
  add_upload_queue
  # These tokens, and the service token that c1 obtains after its restart, outlast the scenario.
  rm -f "$release" "$CLOUD"/token-{alice,admin}
  token > /dev/null
  WHO=admin token > /dev/null
  restart_nova c1
  image=$(seeded_data_image)
  create_used_instances 1 "$image" c1 $BUSY_CHANGED_MIB
  user_expires=${IDS[0]}
  create_used_instances 2 "$image" c2 $BUSY_CHANGED_MIB
  service_expires=${IDS[0]} both_expire=${IDS[1]}

  set_token_lifetime $lifetime
  restart_nova c2
  slots=$(($(glance_workers) - 1)) since=$(log_position)
  for _ in $(seq $slots); do upload_until "$release" & done
  wait_until 60 has_uploads 0 $slots
  # c2 now renews its service token for every request, and Nova can deadlock if that coincides with the start of an
  # upload. Its two shelves therefore start one after the other.
  act "$service_expires" '{shelve: null}'
  wait_until $lifetime has_uploads 1 $((slots + 1))
  new_token > "$CLOUD/token-expiring"
  for id in "$user_expires" "$both_expire"; do WHO=expiring act "$id" '{shelve: null}'; done
  wait_until $lifetime has_uploads 3 $((slots + 3))
  is_token_valid expiring || missed "the token expired before the uploads were queued"
  sleep $((lifetime + 1)) # c2's service tokens were issued before this, and cannot be inspected.
  ! is_token_valid expiring || missed "the token has not expired"
  touch "$release"
  wait

  for id in "$user_expires" "$service_expires"; do settle "$id" SHELVED_OFFLOADED; done
  settle "$both_expire" ACTIVE
  check_disk "$both_expire"
  glance_log "$since" | sed -n 's/.* PUT [^ ]*/TIMING Upload:/p'
  [ "$(logged_times "$since" 'PUT .*/file' queue-ms | wc -l)" = $((slots + 3)) ] || fail "an upload was retried"
  for id in "$user_expires" "$service_expires"; do
    await_ready "$(shelved_image "$id")"
    unshelve "$id" c1
    check_disk "$id"
  done
}
