# What only happens on the host with Kolla's layout.

# Prints that host.
kolla_host() {
  ! is_kolla none || missed "no host has Kolla's layout"
  cat "$CLOUD/kolla"
}

# set_container_options HOST LINE: the line goes to /etc/default/quarry, and the node and the writer restart.
set_container_options() {
  echo "$2" > "$CLOUD/$1/etc/default/quarry"
  on "$1" systemctl try-restart quarry-node quarry-writer
  wait_for_node "$1"
}

# Nova's container changes all owners when it starts. The guest still reads through quarry-fuse at that time.
scenario lazy-containers-restart
lazy_containers_restart() {
  local host id image qemu
  host=$(kolla_host)
  image=$(image_for_slow_hosts "$host")
  id=$(create "$image" "$host")
  check_lazy "$host" "$image"
  qemu=$(on "$host" pgrep -f "^/usr/bin/qemu-system.*$id")
  on "$host" systemctl restart quarry-node quarry-writer quarry-fuse libvirtd ssh
  restart_nova "$host"
  on "$host" test -d "/proc/$qemu" || fail "the guest has not survived the restart"
  guest_reads "$id" 1050 || fail "the guest gets I/O errors"
  fast_link "$host"
  check_base "$host" "$image" padded.raw
  move_prepared "$id" "$host"
}

scenario container-lacks-volume
container_lacks_volume() {
  local host
  host=$(kolla_host)
  # shellcheck disable=SC2064 # the variable is local
  trap "set_container_options $host ''" EXIT
  set_container_options "$host" NOVA_DIRECTORY=/nowhere
  doctor_says "$host" 'the guard against the old disk of a failed unshelve is off'
}

restore_writer() {
  rm -f "$CLOUD/$1/etc/quarry/quarry.d/path.toml"
  change_unit "$1" quarry-writer ''
  set_container_options "$1" ''
}

# The writer runs on the host, and it and the node know the instances by the host's path. The disk must have Nova's.
scenario whole-writer-has-another-path
whole_writer_has_another_path() {
  local host id image path user program=/opt/package/usr/lib/quarry
  host=$(kolla_host)
  path=$(on "$host" realpath $INSTANCES)
  user=$(nova_user "$host")
  # shellcheck disable=SC2064 # the variable is local
  trap "restore_writer $host" EXIT
  on "$host" sh -c 'rm -rf /opt/package; dpkg-deb --extract /shared/quarry.deb /opt/package'
  # podman lets only root enter its storage.
  on "$host" chmod o+x /var/lib/containers{,/storage{,/volumes{,/nova_compute}}}
  change_unit "$host" quarry-writer "ExecStart=
ExecStart=setpriv --reuid $user --regid $user --groups quarry $program/bin/node $program/quarry.mjs writer \
  --nova-set instances_path=$path"
  echo "nova.instancesPath = \"$path\"" > "$CLOUD/$host/etc/quarry/quarry.d/path.toml"
  set_container_options "$host" "OPTIONS='--volume $path:$path'"
  image=$(image_id tiny)
  id=$(create "$image" "$host")
  move_prepared "$id" "$host"
  [ "$(backing_of "$id")" = "$(base_of "$image")" ] || fail "the backing file is $(backing_of "$id")"
}

# A second seeder runs from the image, beside the node. It needs qemu-img for a raw image.
scenario seeder-in-container
seeder_in_container() {
  local host settings
  host=$(kolla_host)
  settings=$CLOUD/$host/etc/quarry/seeder.d
  # shellcheck disable=SC2064 # the variables are local
  trap "on $host systemctl stop quarry-seeder; rm -r $settings" EXIT
  token | install -D -m 0644 /dev/stdin "$settings/token"
  install -m 0644 "$CLOUD$AUTHORITIES" "$settings/authorities"
  printf '[[rule]]\nname = "tiny"\nnames = ["tiny"]\n' | install -m 0644 /dev/stdin "$settings/policy"
  install -D -m 0644 /dev/stdin "$settings/scenario.toml" <<TOML
node.dataDirectory = "/var/lib/quarry-seeder"
network.listen = ["/ip4/127.0.0.1/tcp/4797"]
origin.kind = "glance"
origin.url = "$GLANCE"
origin.caFile = "/etc/quarry/seeder.d/authorities"
origin.tokenFile = "/etc/quarry/seeder.d/token"
watch.policyFile = "/etc/quarry/seeder.d/policy"
watch.everyMs = "1m"
TOML
  on "$host" systemctl start quarry-seeder
  wait_until 120 prints 'raw image published' "$host" journalctl -u quarry-seeder -n 20
}
