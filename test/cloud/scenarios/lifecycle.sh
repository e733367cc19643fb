# Unshelves on a host that does not have the base image, then on the same host again, and then on the original host.
scenario lifecycle
lifecycle() {
  local id host unit
  id=$(create "$(new_image)" c1)
  for host in c2 c2 c1; do move_prepared "$id" $host; done
  for host in c1 c2; do
    for unit in node standby; do
      ! prints 'cannot hide instance disks' $host journalctl -u quarry-$unit -o cat > /dev/null ||
        fail "quarry-$unit on $host can read instance disks"
    done
  done
}

has_no_base() { [ -z "$(on "$1" find $INSTANCES/_base -maxdepth 1 -name "$(cache_name "$2")")" ]; }

# A single command enables fast unshelves. The snapshot's base file is a symlink, which must be removed when Nova
# deletes the snapshot.
scenario join-fast-unshelve
join_fast_unshelve() {
  local id snapshot command file=$CLOUD/c2/etc/quarry/quarry.d/join.toml
  configure_node c2 gateway
  on c2 systemctl stop quarry-fuse
  cp "$file" "$CLOUD/join.toml"
  # shellcheck disable=SC2064 # the variable is local
  trap "cp $CLOUD/join.toml $file" EXIT
  has_join_command
  read -ra command < <(grep -o 'quarry join .*' "$CLOUD/join-command")
  on c2 "${command[@]}" --fast-unshelve
  check_approved c2
  on c2 quarry doctor --verbose | grep -q 'can be prepared on this host' ||
    fail "doctor did not confirm that c2 can prepare disks"
  id=$(create "$(new_image)" c1)
  shelve "$id"
  snapshot=$(shelved_image "$id")
  unshelve_prepared "$id" c2
  within 60 has_no_base c2 "$snapshot" || fail "the deleted snapshot's base file still exists"
  act "$id" '{reboot: {type: "HARD"}}'
  settle "$id" ACTIVE
  check_guest "$id"
}
