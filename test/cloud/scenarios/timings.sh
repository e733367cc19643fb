# Measures the time from the request for an unshelve until the instance is ACTIVE. run.sh shows the lines that start
# with TIMING. A wrong disk fails this scenario; a low ratio does not, because the ratio depends on the machine.

# Reads the database, because frequent requests to Nova's API would slow the unshelve down.
has_no_task() { [ "$(sql "select task_state from nova.instances where uuid = '$1'")" = NULL ]; }

# measure_mode MODE: prints four times in milliseconds. Only the first host lacks the original image.
measure_mode() {
  local id host since start
  use_mode "$1" >&2
  id=$(create "$(new_image guest.qcow2)" c1 big)
  for host in c2 c1 c2 c1; do
    shelve "$id" >&2
    since=$(log_position)
    start=$(date +%s%3N)
    begin_unshelve "$id" $host >&2
    POLL_SECONDS=0.1 wait_until $ACTION_SECONDS has_no_task "$id"
    echo $(($(date +%s%3N) - start))
    settle "$id" ACTIVE
    check_guest "$id" >&2
    [ "$1" = off ] || check_prepared "$id" $host "$since"
  done
  delete_everything >&2
}

first_time() { head -n 1 <<< "$1"; }
median_of_rest() { tail -n 3 <<< "$1" | sort -n | sed -n 2p; }

# print_ratio LABEL WITHOUT_MS PREPARED_MS
print_ratio() {
  awk -v label="$1" -v off="$2" -v prepared="$3" 'BEGIN {
    printf "TIMING %-42s without Quarry %5.1f s, prepared %5.1f s, ratio %.1f\n",
      label, off / 1000, prepared / 1000, off / prepared }'
}

timings() {
  local off prepared
  build_guest guest 8
  off=$(measure_mode off)
  prepared=$(measure_mode prepared)
  echo "Milliseconds without Quarry: ${off//$'\n'/ }. Prepared: ${prepared//$'\n'/ }."
  echo "TIMING Unshelve with a flavor of 20 GiB on $(on c2 findmnt -n -o FSTYPE -T $INSTANCES)," \
    "load average $(cut -d' ' -f2 /proc/loadavg)"
  print_ratio 'host has the original image (median of 3):' "$(median_of_rest "$off")" "$(median_of_rest "$prepared")"
  print_ratio 'host lacks the original image:' "$(first_time "$off")" "$(first_time "$prepared")"
}
