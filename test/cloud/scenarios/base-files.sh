# Tests new instances on base files written by Quarry. Each guest must find its files intact, and each base file must be
# identical to its raw image once it is complete.

# At this rate, transferring 32 MiB takes longer than any scenario needs a file to remain incomplete.
TRICKLE=600kbit

# padded_image SOURCE: uploads SOURCE.raw with 32 MiB of new data appended after its last partition, and prints the
# image ID. The guest never reads the padding. Saves the raw contents as padded.raw.
padded_image() {
  cp "$CLOUD/shared/$1.raw" "$CLOUD/shared/padded.raw"
  head -c 32M /dev/urandom >> "$CLOUD/shared/padded.raw"
  on controller qemu-img convert -f raw -O qcow2 /shared/padded.raw /shared/padded.qcow2
  seeded_image padded.qcow2
}

# image_for_slow_hosts HOST...: prints the ID of an image that boots immediately on these hosts, but whose base file
# stays incomplete. The hosts already have the guest's blocks from another image, and their links are too slow to fetch
# the padding.
image_for_slow_hosts() {
  local image tiny host
  tiny=$(seeded_image tiny.qcow2)
  image=$(padded_image tiny)
  for host in "$@"; do
    fetch_base "$host" "$tiny"
    check_base "$host" "$tiny" tiny.raw
    slow_link "$host" $TRICKLE
  done >&2
  echo "$image"
}

check_lazy() { is_lazy "$1" "$2" || fail "the base file of $2 on $1 is not lazy"; }

# start_reader HOST IMAGE FILE: compares the base file with FILE in the background. Like a guest, the reader blocks on
# missing data. finish_reader fails if the reader saw an I/O error or incorrect data.
start_reader() {
  local user=libvirt-qemu
  ! is_kolla "$1" || user=root # In the Kolla layout, only root can enter Nova's volume.
  on "$1" systemd-run -q --unit scenario-reader --uid $user --remain-after-exit \
    cmp "$(base_of "$2")" "/shared/$3"
}
reader_state() { on "$1" systemctl show --value -p SubState scenario-reader; }
has_reader_exited() { [ "$(reader_state "$1")" != running ]; }
finish_reader() {
  wait_until $ACTION_SECONDS has_reader_exited "$1"
  [ "$(reader_state "$1")" = exited ] || fail "$(on "$1" journalctl -u scenario-reader -o cat -n 4)"
  on "$1" systemctl stop scenario-reader
}

# finish_lazy HOST IMAGE: removes the link's rate limit, then checks the reader and the padded image's base file.
finish_lazy() {
  check_lazy "$1" "$2"
  fast_link "$1"
  finish_reader "$1"
  check_base "$1" "$2" padded.raw
}

hard_reboot() { act "$1" '{reboot: {type: "HARD"}}'; settle "$1" ACTIVE; check_guest "$1"; }

# Quarry writes the base file both for a new instance and for an unshelve on a host that does not have the image.
scenario whole-base-file
whole_base_file() {
  local id image
  image=$(seeded_image tiny-compressed.qcow2)
  id=$(create "$image" c1)
  check_base c1 "$image" tiny.raw
  move_prepared "$id" c2
  check_base c2 "$image" tiny.raw
}

# The host has none of the guest's blocks, and its link is too slow to fetch them in time. Nova must still start the
# instance. The command given as arguments to lazy_boot then runs while the guest is waiting for blocks.
scenario lazy-boot lazy_boot true
scenario lazy-boot-kill-all lazy_boot kill_each node fuse writer seeder
scenario lazy-boot-kill-repeatedly lazy_boot kill_repeatedly node fuse writer seeder
scenario lazy-boot-upgrade lazy_boot upgrade_seeder_and_host
lazy_boot() {
  local id image
  build_guest fresh 1
  image=$(seeded_image fresh.qcow2)
  slow_link c1 $TRICKLE
  id=$(start_create "$image" c1)
  settle "$id" ACTIVE
  check_lazy c1 "$image"
  start_reader c1 "$image" fresh.raw
  "$@"
  fast_link c1
  check_guest "$id"
  finish_reader c1
  check_base c1 "$image" fresh.raw
}

upgrade_seeder_and_host() { on_each 'controller c1' install_package; }
host_with() { if [ "$1" = seeder ]; then echo controller; else echo c1; fi; }
kill_service() { on "$(host_with "$1")" systemctl kill -s KILL "quarry-$1"; }
has_restarted() { has_unit_changed "$@" && on "$1" systemctl is-active -q "$2"; }

# Kills each service once, and waits until systemd has restarted it.
kill_each() {
  local name before
  for name in "$@"; do
    before=$(unit_state "$(host_with "$name")" "quarry-$name")
    kill_service "$name"
    wait_until 180 has_restarted "$(host_with "$name")" "quarry-$name" "$before"
  done
}

# Kills the services one after another, pausing 5 s between rounds, until the guest in lazy_boot has verified its files.
# Transferring those files takes 30 s on this link.
kill_repeatedly() {
  local kills=0
  slow_link c1 10mbit
  until has_new_line "$id" c1; do
    [ $((kills += 1)) -le $((ACTION_SECONDS / 5)) ] || fail "the guest did not boot"
    kill_each "$@"
    sleep 5
  done
  echo "Killed each service $kills times."
}

# On this link, 64 KiB takes about one second. A read of a missing block must take priority over the background
# download.
scenario lazy-slow-link-starves-reads
lazy_slow_link_starves_reads() {
  local image mib start
  image=$(image_for_slow_hosts c1)
  fetch_base c1 "$image"
  check_lazy c1 "$image"
  for mib in 1055 1050 1053 1048; do
    start=$SECONDS
    on c1 dd if="$(base_of "$image")" of=/dev/null bs=64k count=1 skip=$((mib * 16)) iflag=direct
    [ $((SECONDS - start)) -le 5 ] || fail "a read of 64 KiB took $((SECONDS - start)) s"
  done
}

# The image is deleted while its base file is incomplete. The seeder is offline at that point, and must still serve the
# image when it returns.
scenario lazy-deleted-image
lazy_deleted_image() {
  local id image
  image=$(image_for_slow_hosts c1)
  id=$(create "$image" c1)
  start_reader c1 "$image" padded.raw
  WHO=admin api DELETE "$GLANCE/images/$image"
  on controller systemctl stop quarry-seeder
  hard_reboot "$id"
  on controller systemctl start quarry-seeder
  wait_until $ACTION_SECONDS is_unlisted "$image"
  finish_lazy c1 "$image"
  hard_reboot "$id"
}
is_unlisted() { on controller quarry images --json > "$CLOUD/images.json" && ! grep -q "\"$1\"" "$CLOUD/images.json"; }

# Nova restarts the guest when its host boots, so the symlink to the lazy file must resolve by then.
scenario lazy-host-reboot
lazy_host_reboot() {
  local id image
  image=$(image_for_slow_hosts c1)
  id=$(create "$image" c1)
  crash_host c1
  check_guest "$id"
  start_reader c1 "$image" padded.raw
  finish_lazy c1 "$image"
}

is_copying_disk() { on "$1" pgrep -f '^(/usr/bin/)?qemu-img convert' > /dev/null; }

# A snapshot must include the blocks that the host was still missing when the snapshot started.
scenario lazy-snapshot
lazy_snapshot() {
  local id image snapshot_id child
  image=$(image_for_slow_hosts c1)
  id=$(create "$image" c1)
  snapshot_id=$(act "$id" '{createImage: {name: "snapshot"}}' | jq -er .image_id)
  within 60 is_copying_disk c1 || true # A live snapshot waits in QEMU instead.
  check_lazy c1 "$image"
  fast_link c1
  POLL_SECONDS=1 wait_until $ACTION_SECONDS is_active_image "$snapshot_id"
  child=$(start_create "$snapshot_id" c2)
  expect_disk_of "$id" "$child"
  settle "$child" ACTIVE
  check_guest "$child"
  on c2 cmp -i 1G -n 32M "$(base_of "$snapshot_id")" /shared/padded.raw
}

# Shelves an instance whose base file is incomplete, and unshelves it on a host that does not have the base image.
scenario lazy-shelve
lazy_shelve() {
  local id image
  image=$(image_for_slow_hosts c1)
  id=$(create "$image" c1)
  act "$id" '{shelve: null}'
  within 200 is_copying_disk c1 || missed "Nova did not copy the disk"
  check_lazy c1 "$image"
  fast_link c1
  settle "$id" SHELVED_OFFLOADED
  unshelve_prepared "$id" c2
  check_base c2 "$image" padded.raw
  on c2 qemu-img convert -U -O raw "$INSTANCES/$id/disk" /tmp/disk.raw
  on c2 cmp -i 1G -n 32M /tmp/disk.raw /shared/padded.raw
}

# Migrates and resizes an instance while its base file is incomplete on both hosts.
scenario lazy-migration
lazy_migration() {
  local id image first host
  image=$(image_for_slow_hosts c1 c2)
  id=$(create "$image" any)
  first=$(host_of "$id")
  WHO=admin act "$id" "{migrate: {host: \"$([ "$first" = c1 ] && echo c2 || echo c1)\"}}"
  confirm_resize "$id"
  check_guest "$id"
  resize "$id" large
  check_guest "$id"
  for host in "${COMPUTES[@]}"; do check_lazy "$host" "$image"; done
  for host in "${COMPUTES[@]}"; do fast_link "$host"; done
  for host in "${COMPUTES[@]}"; do check_base "$host" "$image" padded.raw; done
}

# The operator inspects the host, drains it, and turns Quarry off. Afterward, the instance must not depend on Quarry.
scenario lazy-drain-and-turn-off
lazy_drain_and_turn_off() {
  local id image drain
  image=$(image_for_slow_hosts c1)
  id=$(create "$image" c1)
  prints lazy c1 quarry doctor --quick --verbose || fail "doctor did not mention lazy files"
  prints "$id" c1 quarry status || fail "status did not list the instance"
  on c1 quarry drain --yes &
  drain=$!
  if within 10 test ! -d /proc/$drain; then fail "drain did not wait for the lazy file"; fi
  fast_link c1
  wait $drain
  is_complete c1 "$image" || fail "drain exited before the file was complete"
  on c1 quarry undrain
  use_mode off
  stop_node c1
  hard_reboot "$id"
  on c1 quarry dependents
  check_base c1 "$image" padded.raw
}

# Other gateway clients receive the image exactly as Glance stores it, even while its base file is lazy.
scenario lazy-glance-client
lazy_glance_client() {
  local image client
  image=$(image_for_slow_hosts c1)
  create "$image" c1
  check_lazy c1 "$image"
  fast_link c1
  # With admin_token, the openstack client skips version discovery, so the endpoint must include /v2. Otherwise even
  # Glance itself returns its version list. The client also rejects the environment variables of a password account.
  for client in "glance --os-image-url $GATEWAY image-download" \
    "env -i /usr/bin/openstack --os-auth-type admin_token --os-token $(token) --os-endpoint $GATEWAY/v2 image save"; do
    on c1 bash -c ". /shared/inside/common.sh; rm -f /tmp/image; $client --file /tmp/image $image"
    on c1 cmp /tmp/image /shared/padded.qcow2
  done
}
