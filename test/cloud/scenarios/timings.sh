# Measures shelve and unshelve times at a realistic size: a base image with 2 GiB of data, plus data written by the
# guest. run.sh prints the lines that start with TIMING. Incorrect disk contents fail the scenario. A high ratio does
# not, because ratios depend on the machine.

# The amounts of data changed by the guest, in MiB, and the variants to compare with stock Nova (see measure_variant).
: "${TIMING_SIZES:=128,2048}"
TIMING_VARIANTS=${QUARRY_TIMING_VARIANTS:-prepared lacking}

# Polls the database, because frequent Nova API requests would slow down the unshelve.
has_no_task() { [ "$(sql "select task_state from nova.instances where uuid = '$1'")" = NULL ]; }
await_raw_image() { on controller quarry watch now > /dev/null; POLL_SECONDS=2 wait_until 600 has_raw_image "$1"; }

# sign_private_image IMAGE: makes the seeder read and sign a private image, which a lone download does not do.
sign_private_image() {
  on controller quarry prefetch "$1" --hosts c1 >&2
  on controller quarry prefetch "$1" --hosts c1 --remove >&2
}

# build_large_image NAME: writes NAME.qcow2 to the shared directory: the test guest, followed by 2 GiB of new random data.
build_large_image() {
  local raw=$CLOUD/shared/$1.raw
  [ ! -e "$CLOUD/shared/$1.qcow2" ] || return 0
  cp --sparse=always "$CLOUD/shared/tiny.raw" "$raw"
  head -c 2G /dev/urandom >> "$raw"
  on c1 qemu-img convert -O qcow2 "/shared/$1.raw" "/shared/$1.qcow2"
  rm "$raw"
}

has_two_replicas() {
  local host
  for host in "${COMPUTES[@]}"; do has_replica "$host" "$1" || return 1; done
}

has_replica() {
  on "$1" quarry pin --json |
    jq -e --arg image "$2" '[.. | objects | select(.image == $image)] | any(.state == "complete")'
}

# replica_kib SNAPSHOT: prints the size of the snapshot's largest replica.
replica_kib() {
  on controller quarry pin --json |
    jq -e --arg image "$1" '[.. | objects | select(.image == $image) | .wantedBytes | numbers] | max / 1024 | floor'
}

# use_warm_mode MODE: switches mode and creates a throwaway instance, because a restarted nova-compute spends 1.6 s
# starting a helper process for its first instance.
use_warm_mode() {
  use_mode "$1"
  delete_server "$(create "$(image_id tiny)" c2)"
}

stop_guest() { act "$1" '{"os-stop": null}'; settle "$1" SHUTOFF; }

# change_disk SERVER HOST MIB: writes new data beyond the end of a stopped guest's file system.
change_disk() {
  local offset
  for ((offset = 0; offset < $3; offset += 128)); do
    head -c 128M /dev/urandom > "$CLOUD/shared/random"
    on "$2" qemu-io -c "write -q -s /shared/random $((4096 + offset))M 128M" "$INSTANCES/$1/disk"
  done
}

# With --xfs, the loop file retains the blocks of deleted disks until they are trimmed.
trim_xfs() { [ ! -e "$CLOUD/$1.xfs" ] || on "$1" fstrim "$INSTANCES"; }

# time_task SERVER COMMAND...: prints how many milliseconds Nova takes to finish the task that COMMAND starts.
time_task() {
  local start
  sync
  start=$(now_ms)
  "${@:2}" >&2
  POLL_SECONDS=0.1 wait_until $ACTION_SECONDS has_no_task "$1" >&2
  echo $(($(now_ms) - start))
}

# await_replicas VARIANT SNAPSHOT: waits until replication has finished, so that it does not overlap with the unshelve.
await_replicas() {
  case $1 in
    off | at-once) ;;
    lacking) await_raw_image "$2"; POLL_SECONDS=3 wait_until 900 has_replica c1 "$2" ;;
    *) await_raw_image "$2"; POLL_SECONDS=3 wait_until 900 has_two_replicas "$2" ;;
  esac
}

# measure_variant VARIANT IMAGE CHANGED_MIB RUN: prints the shelve, unshelve and "server start" times in milliseconds.
# VARIANT is either a mode of use_mode or one of the three below:
#   prepared  an unshelve on a host that holds a replica
#   lacking   like "prepared", but the host has neither a replica nor the base image
#   at-once   like "prepared", but the unshelve starts without waiting for the seeder's signature
# Unshelving with stock Nova ("off") is slow, so only its first run unshelves. Later runs print only the shelve time.
measure_variant() {
  local id since shelve_ms unshelve_ms start_ms
  {
    case $1 in
      lacking) empty_caches c2 ;;
      *) cache_image c2 "$2" ;;
    esac
    id=$(create "$2" c1 big)
    stop_guest "$id"
    change_disk "$id" c1 "$3"
    shelve_ms=$(time_task "$id" shelve "$id")
  } >&2
  if [ "$1" = off ] && [ "$4" -gt 1 ]; then
    delete_server "$id" >&2
    echo "$shelve_ms"
    return
  fi
  {
    await_replicas "$1" "$(shelved_image "$id")"
    since=$(log_position)
    unshelve_ms=$(time_task "$id" start_unshelve "$id" c2)
    settle "$id" ACTIVE
    check_guest "$id"
    [ "$1" = off ] || check_prepared "$id" c2 "$since"
    stop_guest "$id"
    start_ms=$(time_task "$id" act "$id" '{"os-start": null}')
    delete_server "$id"
    on_each "${COMPUTES[*]}" trim_xfs
  } >&2
  echo "$shelve_ms $unshelve_ms $start_ms"
}

# measure_medians VARIANT IMAGE CHANGED_MIB: prints the same times as measure_variant. The main results are medians of
# three runs.
measure_medians() {
  local runs=1 run times step values medians=() lines=()
  [[ $3 != 128 || ! $1 =~ ^(off|prepared)$ ]] || runs=3
  for ((run = 1; run <= runs; run++)); do
    times=$(measure_variant "$@" "$run")
    echo "Run $run of $1 with $3 MiB, in ms: $times" >&2
    lines+=("$times")
  done
  for step in 1 2 3; do
    mapfile -t values < <(printf '%s\n' "${lines[@]}" | awk -v step=$step 'NF >= step { print $step }')
    medians+=("$(median "${values[@]}")")
  done
  echo "${medians[*]}"
}

# print_times VARIANT CHANGED_MIB TIMES BASELINE_TIMES
print_times() {
  local shelve_ms unshelve_ms start_ms
  read -r shelve_ms unshelve_ms start_ms <<< "$3"
  record_result "$1.$2.shelve" "$shelve_ms"
  record_result "$1.$2.unshelve" "$unshelve_ms"
  record_result "$1.$2.start" "$start_ms"
  awk -v label="$2 MiB, ${1/off/stock Nova}" '{
    printf "TIMING %-22s shelve %5.1f s (%.2f), unshelve %5.1f s, excluding server start %5.1f s (%.2f)\n",
      label, $1 / 1000, $1 / $4, $2 / 1000, ($2 - $3) / 1000, ($2 - $3) / ($5 - $6) }' <<< "$3 $4"
}

timings() {
  local image mib variant times
  local -A baseline
  build_large_image large
  echo "TIMING 2 GiB base image, 20 GiB flavor, $(on c2 findmnt -n -o FSTYPE -T $INSTANCES)." \
    "Ratios to stock Nova are in parentheses"
  use_warm_mode off
  on controller systemctl stop quarry-seeder
  image=$(new_image large.qcow2)
  for mib in ${TIMING_SIZES//,/ }; do
    baseline[$mib]=$(measure_medians off "$image" "$mib")
    print_times off "$mib" "${baseline[$mib]}" "${baseline[$mib]}"
  done
  on controller systemctl start quarry-seeder
  on_each "${COMPUTES[*]}" wait_for_node
  await_raw_image "$image"
  for variant in $TIMING_VARIANTS; do
    if [ "$variant" = lacking ]; then configure_seeder 'pins.shelvedReplicas = 1'; else configure_seeder ''; fi
    case $variant in
      lacking | at-once) use_warm_mode prepared ;;
      *) use_warm_mode "$variant" ;;
    esac
    for mib in ${TIMING_SIZES//,/ }; do
      times=$(measure_medians "$variant" "$image" "$mib")
      print_times "$variant" "$mib" "$times" "${baseline[$mib]}"
    done
  done
}

: "${TIMING_ROUNDS:=5}"

# record_range NAME MILLISECONDS...: records and prints the median, minimum and maximum.
record_range() {
  local sorted
  mapfile -t sorted < <(printf '%s\n' "${@:2}" | sort -n)
  record_result "$1" "$(median "${sorted[@]}")"
  record_result "$1.min" "${sorted[0]}"
  record_result "$1.max" "${sorted[-1]}"
  printf 'TIMING %-24s %6d ms (median of %s)\n' "$1" "$(median "${sorted[@]}")" "${*:2}"
}

# add_sample NAME VALUE: adds to the caller's associative array "samples".
add_sample() { samples[$1]+=" $2"; }

record_samples() {
  local name
  # shellcheck disable=SC2086 # each entry is a list of numbers
  for name in $(printf '%s\n' "${!samples[@]}" | sort); do record_range "$name" ${samples[$name]}; done
}

node_read_mib() { on "$1" sh -c 'cat /proc/$(systemctl show -P MainPID quarry-node)/io' | awk '/^rchar/ { print int($2 / 2^20) }'; }

# preparing_ms HOST: prints the total time that the node has spent preparing disks since it started.
preparing_ms() {
  on "$1" quarry status --metrics | awk '$1 == "quarry_unshelve_seconds_sum" { printf "%d", $2 * 1000 }' | grep .
}

# measure_replica NAME IMAGE CHANGED_MIB: samples the unshelve time on a host that holds a replica, and Quarry's share of
# it. The page cache is dropped first, as after a night.
measure_replica() {
  local id snapshot read_mib ms
  on c1 systemctl restart quarry-node quarry-writer
  wait_for_node c1
  id=$(create "$2" c1 big)
  await_raw_image "$2"
  stop_guest "$id"
  change_disk "$id" c1 "$3"
  shelve "$id"
  snapshot=$(shelved_image "$id")
  POLL_SECONDS=3 wait_until 900 has_two_replicas "$snapshot"
  await_ready "$snapshot"
  record_size "$1.replicaBytes" $(($(replica_kib "$snapshot") << 10))
  record_size "$1.snapshotBytes" "$(api GET "$GLANCE/images/$snapshot" | jq -e .size)"
  sync
  on c1 find /srv/xfs -xdev -type f -size +1M -exec dd if={} iflag=nocache count=0 status=none ';'

  read_mib=$(node_read_mib c1)
  ms=$(time_task "$id" act "$id" '{unshelve: {availability_zone: null}}')
  read_mib=$(($(node_read_mib c1) - read_mib))
  add_sample "$1.unshelve" "$ms"
  ms=$(preparing_ms c1)
  add_sample "$1.prepare" "$ms"

  [ "$read_mib" -gt "$3" ] || fail "the node verified only $read_mib MiB"
  settle "$id" ACTIVE
  check_guest "$id"
  on c1 quarry explain "$snapshot" | grep 'were cloned' || fail "c1 did not clone the changed blocks"
  delete_server "$id"
  on_each "${COMPUTES[*]}" trim_xfs
}

# measure_volume SERVER: samples the unshelve time of a shelved boot-from-volume instance, and shelves it again.
measure_volume() {
  local ms
  ms=$(time_task "$1" start_unshelve "$1" c2)
  add_sample volume.unshelve "$ms"
  settle "$1" ACTIVE
  check_guest "$1"
  stop_guest "$1"
  shelve "$1"
}

# measure_stock_nova IMAGE: records one unshelve per size without Quarry, because each takes a minute or more.
measure_stock_nova() {
  local mib times unshelve_ms
  use_warm_mode off
  on controller systemctl stop quarry-seeder
  for mib in ${TIMING_SIZES//,/ }; do
    times=$(measure_variant off "$1" "$mib" 1)
    read -r _ unshelve_ms _ <<< "$times"
    record_result "stock.$mib.unshelve" "$unshelve_ms"
    echo "TIMING $mib MiB, stock Nova: unshelve $unshelve_ms ms"
  done
}

# Unshelve times drift by seconds, so each round measures every kind of instance once.
replica_timings() {
  local public private volume on_volume mib
  local -A samples
  on c1 quarry doctor --quick --verbose | grep 'unshelves clone the changed blocks' ||
    fail "doctor did not report that c1 can clone changed blocks"
  build_large_image large
  build_large_image golden
  install_plug_in controller
  trap 'use_weighers ""; set_cinder_region none' EXIT
  use_weighers nova.scheduler.weights.all_weighers,quarry_nova.weigher.ShelvedHostWeigher
  start_cinder
  on c2 /shared/inside/cinder.sh share
  set_cinder_region RegionOne

  public=$(new_image large.qcow2)
  await_raw_image "$public"
  private=$(upload golden golden.qcow2 qcow2 private)
  sign_private_image "$private"
  # Nova does not copy a volume, so a small image is enough.
  volume=$(create_volume "$(image_id tiny)")
  on_volume=$(create_on_volume "$volume" c2)
  stop_guest "$on_volume"
  shelve "$on_volume"

  for _ in $(seq "$TIMING_ROUNDS"); do
    measure_volume "$on_volume"
    for mib in ${TIMING_SIZES//,/ }; do measure_replica "public.$mib" "$public" "$mib"; done
    measure_replica "private.${TIMING_SIZES%%,*}" "$private" "${TIMING_SIZES%%,*}"
  done
  record_samples
  delete_server "$on_volume"
  delete_volume "$volume"
  measure_stock_nova "$public"
}

SHELVE_MIB=2048

# seeded_uploads HOST: prints how many uploads the node has chunked and shared since it started.
seeded_uploads() {
  on "$1" quarry status --metrics | awk '/^quarry_gateway_uploads_total.*"seeded"/ { sum += $NF } END { print sum + 0 }'
}

# sample_shelve NAME HOST IMAGE SEEDED: samples the shelve time. SEEDED is 1 if the node must share the snapshot, or else 0.
sample_shelve() {
  local id ms expected
  expected=$(($(seeded_uploads "$2") + $4))
  id=$(create "$3" "$2" big)
  stop_guest "$id"
  change_disk "$id" "$2" $SHELVE_MIB
  ms=$(time_task "$id" shelve "$id")
  add_sample "$1" "$ms"
  wait_until 120 has_seeded_uploads "$2" $expected
  delete_server "$id"
}

has_seeded_uploads() { [ "$(seeded_uploads "$1")" = "$2" ]; }

# c1 uses Glance directly, and c2 uses Quarry. Shelve times drift, so each round measures both hosts.
shelve_timings() {
  local image
  local -A samples
  build_large_image large
  image=$(new_image large.qcow2)
  await_raw_image "$image"
  set_mode c1 off
  wait_for_node c1
  for _ in $(seq "$TIMING_ROUNDS"); do
    sample_shelve off.shelve c1 "$image" 0
    sample_shelve prepared.shelve c2 "$image" 1
  done
  record_samples
}

DOWNLOAD_MIB=1024

write_random_disk() {
  { head -c 1M "$CLOUD/shared/tiny.raw"; head -c $((DOWNLOAD_MIB - 1))M /dev/urandom; } > "$CLOUD/shared/$1"
}

# measure_download NAME HOST IMAGE FILE: samples the time that Nova takes to download an image into its image cache.
# FILE contains the expected data.
measure_download() {
  local file start
  file=$(base_of "$3")
  # The local disk stands in for a fast store only if the data is in the page cache.
  on controller find "/var/lib/glance/images/$3" /var/lib/quarry/cache -type f -size +1M -exec cat {} + > /dev/null
  sync
  start=$(now_ms)
  POLL_SECONDS=0.1 cache_image "$2" "$3"
  add_sample "$1" $(($(now_ms) - start))
  on "$2" cmp "/shared/$4" "$file"
  on "$2" rm "$file"
}

# first_byte_ms HOST: prints the total time that downloads have waited for their first byte since the node started.
first_byte_ms() {
  on "$1" quarry status --metrics |
    awk '/^quarry_gateway_first_byte_seconds_sum/ { sum += $NF } END { if (NR == 0) exit 1; printf "%d", sum * 1000 }'
}

# measure_gateway NAME IMAGE FILE: measures a download on c2, which has none of the image's chunks.
measure_gateway() {
  local waited_ms
  on c2 quarry gc --max 0B --yes
  waited_ms=$(first_byte_ms c2)
  measure_download "$1.download" c2 "$2" "$3"
  waited_ms=$(($(first_byte_ms c2) - waited_ms))
  [ "$waited_ms" -gt 0 ] || fail "the gateway did not record a time to first byte"
  add_sample "$1.firstByte" "$waited_ms"
}

# The case in which Quarry only adds work: one host downloads an image that no peer has, over an unlimited link. c1 uses
# Glance directly, and c2 uses the gateway. The image is raw, so that Nova does not convert it. The seeder reads the
# public image in advance, whereas the private one streams from Glance.
download_timings() {
  local public private round before
  local -A samples
  write_random_disk public.raw
  write_random_disk private.raw
  public=$(new_image public.raw)
  await_raw_image "$public"
  set_mode c1 off
  set_mode c2 gateway
  on_each "${COMPUTES[*]}" wait_for_node
  for round in $(seq 0 "$TIMING_ROUNDS"); do
    measure_download off.download c1 "$public" public.raw
    before=$(seeder_bytes)
    measure_gateway seeded "$public" public.raw
    [ $((($(seeder_bytes) - before) >> 20)) -ge $((DOWNLOAD_MIB * 9 / 10)) ] || missed "the seeder did not send the image"
    private=$(WHO=admin upload unseeded private.raw raw private)
    measure_gateway unseeded "$private" private.raw
    WHO=admin api DELETE "$GLANCE/images/$private"
    # The first round includes the startup of Nova's helper processes.
    [ "$round" -gt 0 ] || samples=()
  done
  record_samples
  rm "$CLOUD"/shared/{public,private}.raw
}
