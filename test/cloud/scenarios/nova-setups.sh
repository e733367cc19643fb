# Tests alternative Nova configurations. Each scenario undoes its changes on exit.

PLUG_IN=/opt/quarry-nova

# install_plug_in HOST
install_plug_in() {
  rm -rf --one-file-system "${CLOUD:?}/${1:?}${PLUG_IN:?}"
  cp -r "$CHECKOUT/deploy/nova-plugin" "$CLOUD/$1$PLUG_IN"
  on "$1" sh -c "cd $PLUG_IN && python3 setup.py -q egg_info"
}

# change_unit HOST UNIT SETTING: adds a setting to a service, replacing that of the previous call. An empty SETTING
# removes it.
change_unit() {
  install -D -m 0644 <(printf '[Service]\n%s\n' "$3") "$CLOUD/$1/etc/systemd/system/$2.service.d/scenario.conf"
  on "$1" systemctl daemon-reload
}

# change_nova HOST SETTING VARIABLE: adds SETTING to the nova-compute unit or, in the Kolla layout, sets VARIABLE for
# its container (see kolla.sh).
change_nova() {
  local setting=$2
  ! is_kolla "$1" || setting=${2:+Environment=\"$3\"}
  change_unit "$1" nova-compute "$setting"
}

# doctor_reports HOST PATTERN...
doctor_reports() {
  local text pattern
  text=$(on "$1" quarry doctor --quick --verbose 2>&1) || true
  echo "$text"
  for pattern in "${@:2}"; do grep -q "$pattern" <<< "$text" || fail "doctor on $1 did not report: $pattern"; done
}

# c2 uploads directly to Glance, and downloads with the plug-in.
scenario plug-in
plug_in() {
  local image id
  install_plug_in c2
  trap 'rm -f "$CLOUD/c2$(nova_directory c2)/quarry.conf"; change_unit c2 nova-compute ""' EXIT
  printf '[quarry]\ngateway = 127.0.0.1:9292\n' > "$CLOUD/c2$(nova_directory c2)/quarry.conf"
  change_nova c2 "Environment=PYTHONPATH=$PLUG_IN" "MORE_OPTIONS=--env PYTHONPATH=$PLUG_IN --volume $PLUG_IN:$PLUG_IN"
  set_endpoint c2 ''
  doctor_reports c2 'with the plug-in'
  image=$(seeded_image tiny.qcow2)
  id=$(create "$image" c2)
  check_base c2 "$image" tiny.raw
  move_prepared "$id" c1
  move_prepared "$id" c2
}

# Kolla sets api_servers, which overrides endpoint_override.
scenario api-servers
api_servers() {
  local setting=OS_GLANCE__API_SERVERS=https://controller:9292
  local proxy=http_proxy=http://127.0.0.1:1 exempt=no_proxy=localhost,controller
  trap 'change_unit c2 nova-compute ""; restart_nova c2' EXIT
  change_nova c2 "Environment=$setting $proxy $exempt" "MORE_OPTIONS=--env $setting --env $proxy --env $exempt"
  restart_nova c2
  doctor_reports c2 'api_servers is set'
  doctor_reports c2 'Add 127.0.0.1, without a port, to no_proxy'
  create "$(new_image)" c2
  POLL_SECONDS=5 wait_until 60 prints 'Nova is bypassing the gateway' c2 quarry status
  ! prints 'Nova is bypassing the gateway' c1 quarry status || fail "c1 reported a gateway bypass, but started no instances"
}

# The host's mounts do not propagate to nova-compute, as can happen in a container.
scenario lazy-mount-not-propagated
lazy_mount_not_propagated() {
  local image since
  trap 'change_unit c2 nova-compute ""; restart_nova c2' EXIT
  change_nova c2 MountFlags=private LAZY_VOLUME=
  restart_nova c2
  doctor_reports c2 'does not propagate to nova-compute'
  since=$(log_position)
  image=$(seeded_image tiny.qcow2)
  create "$image" c2
  check_base c2 "$image" tiny.raw
  node_log c2 "$since" | grep 'does not propagate to nova-compute' ||
    fail "the log does not give mount propagation as the reason for the whole base file"
  use_mode prepared
  doctor_reports c2 'take longer: the mount'
}

run_nova_as_nova() {
  delete_everything
  on c2 systemctl stop nova-compute
  change_unit c2 nova-compute ''
  on c2 find /var/lib/nova/ /var/log/nova -xdev -user root -exec chown -h --reference $INSTANCES {} +
  restart_nova c2
}

scenario nova-as-root
nova_as_root() {
  local image id since
  trap run_nova_as_nova EXIT
  change_nova c2 User=root 'MORE_OPTIONS=--user root'
  restart_nova c2
  doctor_reports c2 'runs as root'
  since=$(log_position)
  image=$(seeded_image tiny.qcow2)
  id=$(create "$image" c2)
  move "$id" c2
  node_log c2 "$since" | grep 'runs as root' || fail "the log does not report that nova-compute runs as root"
  ! node_log c2 "$since" | grep -E 'placed a base file|prepared the disk' ||
    fail "Quarry wrote a file although nova-compute runs as root"
}

# With raw disks, Quarry cannot prepare the disk, but the unshelve must still avoid the Glance store.
scenario raw-disks
raw_disks() {
  local id since before sent_mib setting=OS_LIBVIRT__IMAGES_TYPE=raw
  trap 'delete_everything; change_unit c2 nova-compute ""; restart_nova c2' EXIT
  change_nova c2 "Environment=$setting" "MORE_OPTIONS=--env $setting"
  restart_nova c2
  doctor_reports c2 'images_type is raw'
  id=$(create "$(seeded_image tiny.qcow2)" c2)
  stop_guest "$id"
  [ "$(backing_of "$id")" = null ] || missed "Nova did not create a raw disk"
  on c2 dd if=/dev/urandom of="$INSTANCES/$id/disk" bs=1M seek=1536 count="$CHANGED_MIB" conv=notrunc status=none
  before=$(($(store_bytes) + $(seeder_bytes)))
  since=$(log_position)
  shelve "$id"
  POLL_SECONDS=1 wait_until $ACTION_SECONDS has_signed_offer "$(shelved_image "$id")"
  unshelve "$id" c2
  check_guest "$id"
  sent_mib=$((($(store_bytes) + $(seeder_bytes) - before) >> 20))
  echo "TIMING $sent_mib MiB came from the Glance store and the seeder"
  [ "$sent_mib" -le $MAX_SENT_MIB ] || fail "the snapshot did not come from the hosts' caches"
  ! was_prepared "$id" c2 "$since" || fail "Quarry prepared a qcow2 disk on a host with raw disks"
}

has_scheduler_started() { [ "$(scheduler_starts)" -gt "$1" ]; }
scheduler_starts() { grep -ac 'Creating RPC server for service' "$CLOUD/controller/var/log/nova/nova-scheduler.log"; }

# use_weighers CLASSES: sets the scheduler's weigher classes. An empty list restores Nova's defaults.
use_weighers() {
  local starts
  starts=$(scheduler_starts)
  change_unit controller nova-scheduler \
    "${1:+Environment=PYTHONPATH=$PLUG_IN OS_FILTER_SCHEDULER__WEIGHT_CLASSES=$1}"
  on controller systemctl restart nova-scheduler
  wait_until 200 has_scheduler_started "$starts"
}

# reserve_memory HOST MIB: sets the host's reserved memory in Placement, until nova-compute next reports its inventory.
reserve_memory() {
  local provider
  provider=$(sql "select id from placement.resource_providers where name = '$1'")
  sql "update placement.inventories set reserved = $2 where resource_provider_id = $provider and resource_class_id = 1"
}

# Prints the host that the scheduler chooses.
shelve_and_unshelve() {
  shelve "$1"
  "${@:2}"
  act "$1" '{unshelve: {availability_zone: null}}'
  settle "$1" ACTIVE
  check_guest "$1" >&2
  host_of "$1"
}

# c1 runs a second instance, so without Quarry's weigher the scheduler would choose c2.
scenario weigher
weigher() {
  local id image
  install_plug_in controller
  trap 'reserve_memory c1 512; use_weighers ""' EXIT
  use_weighers nova.scheduler.weights.all_weighers,quarry_nova.weigher.ShelvedHostWeigher
  image=$(image_id tiny)
  create "$image" c1
  id=$(create "$image" c1)
  [ "$(shelve_and_unshelve "$id" true)" = c1 ] || fail "the instance did not return to the host that shelved it"
  [ "$(shelve_and_unshelve "$id" reserve_memory c1 total)" = c2 ] || fail "the instance did not avoid the full host"
}

# Nova 2024.2 and later reject a GPT written by an older parted, and earlier releases accept it. Quarry must not change
# the outcome of the first boot or of a retry.
scenario nonstandard-partition-table
nonstandard_partition_table() {
  local image host id outcomes=() raw=$CLOUD/shared/parted.raw
  { head -c 1M /dev/zero; head -c 8M /dev/urandom; } > "$raw"
  printf '\x00\x00\x01\x00\xee\xfe\xff\xff\x01\0\0\0\xff\x7f\0\0' | dd of="$raw" bs=1 seek=446 conv=notrunc status=none
  printf '\x55\xaa' | dd of="$raw" bs=1 seek=510 conv=notrunc status=none
  on controller qemu-img convert -c -f raw -O qcow2 /shared/parted.raw /shared/parted.qcow2
  image=$(seeded_image parted.qcow2)
  set_mode c1 off
  for host in c1 c1 c2 c2; do
    id=$(start_create "$image" "$host")
    wait_for_idle "$id"
    outcomes+=("$(server_field "$id" .status)")
  done
  echo "TIMING Stock Nova: ${outcomes[*]:0:2}. With Quarry: ${outcomes[*]:2}"
  [ "${outcomes[*]:0:2}" = "${outcomes[*]:2}" ] || fail "Quarry changed the outcome"
}
