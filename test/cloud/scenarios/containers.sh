# Scenarios specific to the host that uses the Kolla layout.

# Prints the name of the host that uses the Kolla layout.
kolla_host() {
  ! is_kolla none || missed "no host uses the Kolla layout"
  cat "$CLOUD/kolla"
}

# set_container_options HOST LINE: writes LINE to /etc/default/quarry, and restarts the node and the disk writer.
set_container_options() {
  echo "$2" > "$CLOUD/$1/etc/default/quarry"
  on "$1" systemctl try-restart quarry-node quarry-writer
  wait_for_node "$1"
}

# Nova's container runs a recursive chown when it starts, while the guest is still reading through quarry-fuse.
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
  on "$host" test -d "/proc/$qemu" || fail "the guest did not survive the restart"
  guest_reads "$id" 1050 || fail "the guest saw I/O errors"
  fast_link "$host"
  check_base "$host" "$image" padded.raw
  move_prepared "$id" "$host"
}

scenario container-missing-volume
container_missing_volume() {
  local host
  host=$(kolla_host)
  # shellcheck disable=SC2064 # the variable is local
  trap "set_container_options $host ''" EXIT
  set_container_options "$host" NOVA_DIRECTORY=/nowhere
  doctor_reports "$host" 'stale disks from failed unshelves \(is off\|cannot be detected\)'
}

restore_writer() {
  rm -f "$CLOUD/$1/etc/quarry/quarry.d/path.toml"
  change_unit "$1" quarry-writer ''
  set_container_options "$1" ''
}

# The disk writer runs directly on the host, and both it and the node use the host's path to the instances directory.
# The prepared disk must still refer to its backing file by Nova's path.
scenario whole-writer-different-path
whole_writer_different_path() {
  local host id image path user program=/opt/package/usr/lib/quarry
  host=$(kolla_host)
  path=$(on "$host" realpath $INSTANCES)
  user=$(nova_user "$host")
  # shellcheck disable=SC2064 # the variable is local
  trap "restore_writer $host" EXIT
  on "$host" sh -c 'rm -rf /opt/package; dpkg-deb --extract /shared/quarry.deb /opt/package'
  # By default, only root can enter podman's storage directories.
  on "$host" chmod o+x /var/lib/containers{,/storage{,/volumes{,/nova_compute}}}
  change_unit "$host" quarry-writer "ExecStart=
ExecStart=setpriv --reuid $user --regid $user --groups quarry $program/bin/node $program/quarry.mjs writer \
  --nova-set instances_path=$path"
  echo "nova.instancesPath = \"$path\"" > "$CLOUD/$host/etc/quarry/quarry.d/path.toml"
  set_container_options "$host" "OPTIONS='--volume $path:$path'"
  image=$(image_id tiny)
  id=$(create "$image" "$host")
  move_prepared "$id" "$host"
  [ "$(backing_of "$id")" = "$(base_of "$image")" ] || fail "unexpected backing file: $(backing_of "$id")"
}

# A second seeder runs from the container image, alongside the node. It needs qemu-img to build a raw image.
scenario seeder-in-container
seeder_in_container() {
  local host settings
  host=$(kolla_host)
  settings=$CLOUD/$host/etc/quarry/seeder.d
  # shellcheck disable=SC2064 # the variables are local
  trap "on $host systemctl stop quarry-seeder; rm -r $settings" EXIT
  token | install -D -m 0644 /dev/stdin "$settings/token"
  install -m 0644 "$CLOUD$CA_BUNDLE" "$settings/ca-bundle"
  printf '[[rule]]\nname = "tiny"\nnames = ["tiny"]\n' | install -m 0644 /dev/stdin "$settings/policy"
  install -D -m 0644 /dev/stdin "$settings/scenario.toml" <<TOML
node.dataDirectory = "/var/lib/quarry-seeder"
network.listen = ["/ip4/127.0.0.1/tcp/4797"]
origin.kind = "glance"
origin.url = "$GLANCE"
origin.caFile = "/etc/quarry/seeder.d/ca-bundle"
origin.tokenFile = "/etc/quarry/seeder.d/token"
watch.policyFile = "/etc/quarry/seeder.d/policy"
watch.everyMs = "1m"
TOML
  on "$host" systemctl start quarry-seeder
  wait_until 120 prints 'raw image published' "$host" journalctl -u quarry-seeder -n 20
}
