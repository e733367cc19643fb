# Quarry is installed into a cloud with a history, and then runs two nights. The history consists of a public, a private
# and a retired base image. Each has a running instance, a recent snapshot and an old snapshot. Every disk must be
# correct and as thin as stock Nova's. In the second night, the instances whose base image is still available must have
# small replicas and prepared disks.

scenario first-days

HISTORY_CHANGED_MIB=2

# private_data_image: like data_image, but the image belongs to the tenant.
private_data_image() {
  local id
  id=$(data_image)
  WHO=admin set_property "$id" visibility private
  WHO=admin set_property "$id" owner "$(sql 'select id from keystone.project where name = "alpha"')"
  echo "$id"
}

# Removes Quarry with its keys and caches. Only the seeder's account in Keystone remains.
uninstall_quarry() {
  use_mode off
  on controller cp /etc/quarry/openrc /root/quarry-openrc
  on_each "${HOSTS[*]}" purge_package
}

reinstall_quarry() {
  install_package controller
  on controller install -o quarry -m 0600 /root/quarry-openrc /etc/quarry/openrc
  install_quarry
}

shelve_all() {
  local id
  for id in "$@"; do act "$id" '{shelve: null}'; done
  for id in "$@"; do settle "$id" SHELVED_OFFLOADED; done
}

# unshelve_all HOST SERVER...
unshelve_all() {
  local id
  for id in "${@:2}"; do start_unshelve "$id" "$1"; done
  for id in "${@:2}"; do settle "$id" ACTIVE; check_disk "$id"; done
}

disk_kib() { on "$(host_of "$1")" du -k "$INSTANCES/$1/disk" | cut -f1; }

# check_thin SERVER...: compares each disk with the one that stock Nova built for the same base image. Uses the
# caller's associative arrays "base" and "stock_kib".
check_thin() {
  local id kib
  for id in "$@"; do
    kib=$(disk_kib "$id")
    [ "$kib" -le $((stock_kib[${base[$id]}] + 1024)) ] ||
      fail "the disk of $id takes $kib KiB, but stock Nova's took ${stock_kib[${base[$id]}]} KiB"
    [ "$(backing_of "$id")" = "$(base_of "${base[$id]}")" ] || fail "the disk of $id is not backed by its base image"
  done
}

# start_night SERVER...: changes the disks, shelves the instances, and waits for their replicas.
start_night() {
  local id snapshot
  for id in "$@"; do guest_writes "$id" 64 $HISTORY_CHANGED_MIB; done
  shelve_all "$@"
  for id in "$@"; do
    snapshot=$(shelved_image "$id")
    POLL_SECONDS=2 wait_until 300 has_two_replicas "$snapshot"
    await_ready "$snapshot"
  done
}

first_days() {
  local public private retired image id host since before all=() running=() recent=() old=() available=() BASE_IMAGE_MIB=24
  local -A base stock_kib
  trap reinstall_quarry EXIT
  uninstall_quarry
  public=$(data_image) private=$(private_data_image) retired=$(data_image)
  for image in "$public" "$private" "$retired"; do
    cache_image c2 "$image"
    create_used_instances 3 "$image" c1 $HISTORY_CHANGED_MIB
    for id in "${IDS[@]}"; do base[$id]=$image; done
    all+=("${IDS[@]}") running+=("${IDS[0]}") recent+=("${IDS[1]}") old+=("${IDS[2]}")
    [ "$image" = "$retired" ] || available+=("${IDS[@]}")
  done
  WHO=admin set_property "$retired" visibility private
  shelve_all "${all[@]}"
  unshelve_all c2 "${running[@]}"
  for id in "${running[@]}"; do stock_kib[${base[$id]}]=$(disk_kib "$id"); done
  for id in "${old[@]}"; do
    sql "update glance.images set created_at = now() - interval 90 day where id = '$(shelved_image "$id")'"
  done

  trap - EXIT
  reinstall_quarry
  # These unshelves show that the hosts serve the project, which allows them to store its recent snapshots.
  unshelve_all c2 "${old[@]}"
  for id in "${recent[@]}"; do await_ready "$(shelved_image "$id")"; done
  unshelve_all c2 "${recent[@]}"
  check_thin "${all[@]}"

  start_night "${all[@]}"
  unshelve_all c1 "${all[@]}"
  check_thin "${all[@]}"

  start_night "${all[@]}"
  for id in "${available[@]}"; do GOLDEN_CHANGED_MIB=$HISTORY_CHANGED_MIB check_replica_size "$(shelved_image "$id")"; done
  before=$(store_bytes) since=$(log_position)
  unshelve_all c2 "${all[@]}"
  check_store_idle "$before"
  check_thin "${all[@]}"
  for id in "${available[@]}"; do check_prepared "$id" c2 "$since"; done
  for host in "${HOSTS[@]}"; do prints 'is healthy' "$host" quarry status || fail "$host reports a problem"; done
}
