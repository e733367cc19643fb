# Measures instance creation from a compressed Debian image, and prints a table of measured values and targets. Missing
# a target does not fail the scenario, because the values depend on the machine.
ALL_BOOT_PARTS='whole shelve lazy sparse login reads cold'
: "${BOOT_PARTS:=$ALL_BOOT_PARTS}"
LAZY_LINK=100mbit

is_selected() { [[ " $BOOT_PARTS " =~ \ ($1)\  ]]; }

# row LABEL VALUE REFERENCE UNIT DIVISOR x|+ LIMIT: prints a table row that compares LIMIT with the ratio of VALUE to
# REFERENCE (x), or with their difference in UNIT (+).
row() {
  awk -v label="$1" -v a="$2" -v b="$3" -v unit="$4" -v divisor="$5" -v kind="$6" -v limit="$7" 'BEGIN {
    result = kind == "x" ? a / b : (a - b) / divisor
    form = kind == "x" ? "%.2fx" : "%+.2f " unit
    printf "TIMING %-58s %7.1f %-3s %7.1f %-3s %9s %9s  %s\n", label, a / divisor, unit, b / divisor, unit,
      sprintf(form, result), limit == "" ? "" : sprintf(form, limit),
      limit == "" ? "" : result <= limit ? "met" : "MISSED" }'
}

# Prints the CPU time used on a host by nova-compute, its child processes and all Quarry services.
cpu_ms() {
  awk '/^usage_usec/ { sum += $2 } END { printf "%d\n", sum / 1000 }' \
    "$CGROUP/$1"/{system.slice/nova-compute.service,quarry.slice}/cpu.stat
}

# du counts a file with several hard links only once.
used_kib() { on "$1" du -skxc "${@:2}" | awk 'END { print $1 }'; }
images_kib() { used_kib "$1" $INSTANCES/_base /var/lib/quarry; }
overlay_kib() {
  on "$1" qemu-img map -U --output=json "$INSTANCES/$2/disk" |
    jq '[.[] | select(.depth == 0 and .data).length] | add / 1024'
}

vm_state() { sql "select vm_state from nova.instances where uuid = '$1'"; }
has_left_build() { [[ $(vm_state "$1") =~ active|error ]]; }
has_printed() { on "$2" grep -aqs "$3" "$INSTANCES/$1/console.log"; }
wait_for_console() { POLL_SECONDS=0.25 wait_until $ACTION_SECONDS has_printed "$@"; }

# timed_create IMAGE HOST: sets server, started and active_ms.
timed_create() {
  started=$(now_ms)
  server=$(start_create "$1" "$2" debian)
  POLL_SECONDS=0.1 wait_until $ACTION_SECONDS has_left_build "$server"
  active_ms=$(($(now_ms) - started))
  echo "Create on $2: $active_ms ms"
}

# timed_login IMAGE HOST: also sets login_ms, the time from the request to the login prompt.
timed_login() {
  timed_create "$@"
  wait_for_console "$server" "$2" 'login:'
  login_ms=$(($(now_ms) - started))
  echo "Login on $2: $login_ms ms"
}

# The first instance after nova-compute starts is slower to create than later ones.
warm_up() {
  timed_create "$(image_id tiny)" "$1"
  delete_server "$server"
}

# measure_whole MODE: creates and shelves an instance on a host with empty caches. Stores results in "measured".
measure_whole() {
  local cpu kib
  use_mode "$1"
  warm_up c2
  empty_caches c2
  cpu=$(cpu_ms c2) kib=$(images_kib c2)
  timed_create "$debian" c2
  measured[$1-active]=$active_ms measured[$1-cpu]=$(($(cpu_ms c2) - cpu))
  settle "$server" ACTIVE
  [ "$1" = off ] || is_from_quarry c2 "$debian" || fail "Nova fell back to an ordinary download"
  measured[$1-disk]=$(($(images_kib c2) - kib)) measured[$1-base]=$(used_kib c2 "$(base_of "$debian")")
  if is_selected shelve; then measure_shelve "$1"; fi
  delete_server "$server"
}

# Stops the guest first, so that only the snapshot is timed.
measure_shelve() {
  local kib
  wait_for_console "$server" c2 'GUEST has written'
  act "$server" '{"os-stop": null}'
  settle "$server" SHUTOFF
  measured[$1-changed]=$(overlay_kib c2 "$server")
  kib=$(images_kib c2) started=$(now_ms)
  act "$server" '{shelve: null}'
  POLL_SECONDS=0.25 wait_until $ACTION_SECONDS is_offloaded "$server"
  measured[$1-shelve]=$(($(now_ms) - started))
  [ "$1" = off ] || wait_until $ACTION_SECONDS lists_image c2 "$(shelved_image "$server")"
  measured[$1-stored]=$(($(images_kib c2) - kib))
}
is_offloaded() { [ "$(vm_state "$1")" = shelved_offloaded ]; }

whole_rows() {
  local -A measured
  measure_whole off
  measure_whole whole
  row 'create to ACTIVE, whole / stock Nova' "${measured[whole-active]}" "${measured[off-active]}" s 1000 x 1
  row 'CPU of nova-compute and Quarry / stock Nova' "${measured[whole-cpu]}" "${measured[off-cpu]}" s 1000 x 0.5
  row 'disk used on the host / file that stock Nova writes' "${measured[whole-disk]}" "${measured[off-base]}" \
    MiB 1024 x 1.1
  is_selected shelve || return 0
  row 'stored by the first shelve / changed by the guest' "${measured[whole-stored]}" "${measured[whole-changed]}" \
    MiB 1024 x 1.2
  row 'duration of the first shelve / stock Nova' "${measured[whole-shelve]}" "${measured[off-shelve]}" s 1000 x 1.15
}

# lazy_row LABEL IMAGE: compares creation on a lazy base file with creation on a cached one. Uses medians of three
# instances, because the first lazy one may be the slowest.
lazy_row() {
  local lazy=() cached=()
  slow_link c2 $LAZY_LINK
  for _ in 1 2 3; do
    empty_caches c2
    timed_create "$2" c2
    lazy+=("$active_ms")
    check_lazy c2 "$2"
    [ ${#lazy[@]} = 3 ] || delete_server "$server"
  done
  act "$server" '{pause: null}'
  fast_link c2
  wait_until $ACTION_SECONDS is_complete c2 "$2"
  for _ in 1 2 3; do
    delete_server "$server"
    timed_create "$2" c2
    cached+=("$active_ms")
  done
  delete_server "$server"
  row "$1" "$(median "${lazy[@]}")" "$(median "${cached[@]}")" s 1000 + 1.5
}

# Boots the image on c1, first from a lazy base file and then from the complete file.
login_rows() {
  local lazy_ms local_ms
  on_each 'c1 c2' empty_caches
  slow_link c1 $LAZY_LINK
  timed_login "$debian" c1
  lazy_ms=$login_ms
  check_lazy c1 "$debian"
  fast_link c1
  wait_until $ACTION_SECONDS is_complete c1 "$debian"
  delete_server "$server"
  timed_login "$debian" c1
  local_ms=$login_ms
  delete_server "$server"
  row "login, lazy at $LAZY_LINK / local file" "$lazy_ms" "$local_ms" s 1000 x ''
}

# measure_cold MODE: boots an instance on a host with empty caches and a slow link. Stores results in "measured".
measure_cold() {
  use_mode "$1"
  warm_up c2
  empty_caches c2
  slow_link c2 $LAZY_LINK
  timed_login "$debian" c2
  measured[$1-active]=$active_ms measured[$1-login]=$login_ms
  record_result "$1.login" "$login_ms"
  [ "$1" = off ] || check_lazy c2 "$debian"
  fast_link c2
  delete_server "$server"
}

cold_rows() {
  local -A measured
  measure_cold off
  measure_cold lazy
  row "create to ACTIVE at $LAZY_LINK, lazy / stock Nova" "${measured[lazy-active]}" "${measured[off-active]}" s 1000 x ''
  row "login at $LAZY_LINK, lazy / stock Nova" "${measured[lazy-login]}" "${measured[off-login]}" s 1000 x ''
}

read_rows() {
  local times reader
  slow_link c2 $LAZY_LINK
  empty_caches c2
  fetch_base c2 "$debian" debian
  exec {reader}< <(on c2 /shared/inside/read-latency.py "$(base_of "$debian")")
  read -r -u "$reader"
  fast_link c2
  read -r -u "$reader" -a times
  row '4 KiB reads, O_DIRECT: complete lazy file / plain file' "${times[0]}" "${times[1]}" us 1000 x 2
  row '4 KiB reads, page cache: complete lazy file / plain file' "${times[2]}" "${times[3]}" us 1000 x 2
}

lazy_rows() {
  use_mode lazy
  on_each 'c1 c2' warm_up
  if is_selected login; then login_rows; fi
  if is_selected reads; then read_rows; fi
  if is_selected lazy; then lazy_row "create to ACTIVE, lazy at $LAZY_LINK / host has the image" "$debian"; fi
  if is_selected sparse; then lazy_row 'as above, with a sparse 50 GiB image' "$(seeded_image debian-sparse.qcow2)"; fi
}

boot_timings() {
  local debian server started active_ms login_ms
  debian=$(seeded_image debian.qcow2)
  echo "TIMING Debian image of $(du -m "$CLOUD/shared/debian.qcow2" | cut -f1) MiB, emulated guests," \
    "$(on c2 findmnt -n -o FSTYPE -T $INSTANCES), load average $(cut -d' ' -f2 /proc/loadavg)"
  printf 'TIMING %-58s %11s %11s %9s %9s\n' '' measured reference result limit
  if is_selected 'whole|shelve'; then whole_rows; fi
  if is_selected 'lazy|sparse|login|reads'; then lazy_rows; fi
  if is_selected cold; then cold_rows; fi
}
