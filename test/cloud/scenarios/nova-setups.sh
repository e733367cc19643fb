# Other ways to set up Nova. Each scenario undoes its changes when it ends.

PLUG_IN=/opt/quarry-nova

# install_plug_in HOST
install_plug_in() {
  rm -rf "$CLOUD/$1$PLUG_IN"
  cp -r "$CHECKOUT/deploy/nova-plugin" "$CLOUD/$1$PLUG_IN"
  on "$1" sh -c "cd $PLUG_IN && python3 setup.py -q egg_info"
}

# change_unit HOST UNIT SETTING: adds a setting to a service until the next call. An empty one removes it.
change_unit() {
  install -D -m 0644 <(printf '[Service]\n%s\n' "$3") "$CLOUD/$1/etc/systemd/system/$2.service.d/scenario.conf"
  on "$1" systemctl daemon-reload
}

# change_nova HOST SETTING VARIABLE: changes the unit of nova-compute, or a variable of its container (see kolla.sh).
change_nova() {
  local setting=$2
  ! is_kolla "$1" || setting=${2:+Environment=\"$3\"}
  change_unit "$1" nova-compute "$setting"
}

doctor_says() { prints "$2" "$1" quarry doctor --quick --verbose || fail "doctor on $1 does not report: $2"; }

# c2 uploads directly to Glance, and downloads with the plug-in.
scenario plug-in
plug_in() {
  local image id
  install_plug_in c2
  trap 'rm -f "$CLOUD/c2$(nova_directory c2)/quarry.conf"; change_unit c2 nova-compute ""' EXIT
  printf '[quarry]\ngateway = 127.0.0.1:9292\n' > "$CLOUD/c2$(nova_directory c2)/quarry.conf"
  change_nova c2 "Environment=PYTHONPATH=$PLUG_IN" "MORE_OPTIONS=--env PYTHONPATH=$PLUG_IN --volume $PLUG_IN:$PLUG_IN"
  set_endpoint c2 ''
  doctor_says c2 'with the plug-in'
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
  trap 'change_unit c2 nova-compute ""; restart_nova c2' EXIT
  change_nova c2 "Environment=$setting" "MORE_OPTIONS=--env $setting"
  restart_nova c2
  doctor_says c2 'api_servers is set'
  create "$(new_image)" c2
  POLL_SECONDS=5 wait_until 60 prints 'without asking the gateway' c2 quarry status
  ! prints 'without asking the gateway' c1 quarry status || fail "c1 reports a Nova that has started nothing"
}

# As in a container, the mounts of the host do not reach nova-compute.
scenario lazy-mount-does-not-reach-nova
lazy_mount_does_not_reach_nova() {
  local image since
  trap 'change_unit c2 nova-compute ""; restart_nova c2' EXIT
  change_nova c2 MountFlags=private LAZY_VOLUME=
  restart_nova c2
  doctor_says c2 'does not reach nova-compute'
  since=$(log_position)
  image=$(seeded_image tiny.qcow2)
  create "$image" c2
  check_base c2 "$image" tiny.raw
  node_log c2 "$since" | grep 'does not reach nova-compute' || fail "the base file was not whole for this reason"
  use_mode prepared
  doctor_says c2 'takes longer: the mount'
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
  doctor_says c2 'runs as root'
  since=$(log_position)
  image=$(seeded_image tiny.qcow2)
  id=$(create "$image" c2)
  move "$id" c2
  node_log c2 "$since" | grep 'runs as root' || fail "the log has no reason"
  ! node_log c2 "$since" | grep -E 'placed a base file|prepared the disk' || fail "Quarry has written a file for root"
}

has_scheduler_started() { [ "$(scheduler_starts)" -gt "$1" ]; }
scheduler_starts() { grep -ac 'Creating RPC server for service' "$CLOUD/controller/var/log/nova/nova-scheduler.log"; }

# use_weighers CLASSES: an empty list restores those of Nova.
use_weighers() {
  local starts
  starts=$(scheduler_starts)
  change_unit controller nova-scheduler \
    "${1:+Environment=PYTHONPATH=$PLUG_IN OS_FILTER_SCHEDULER__WEIGHT_CLASSES=$1}"
  on controller systemctl restart nova-scheduler
  wait_until 200 has_scheduler_started "$starts"
}

# reserve_memory HOST MIB: changes what Placement may give to instances, until nova-compute reports again.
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

# c1 has another instance, so Nova alone would choose c2.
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
