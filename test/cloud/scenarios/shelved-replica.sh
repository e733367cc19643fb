# An instance is unshelved after the seeder has signed its snapshot. The changed blocks must come from the host that
# shelved it, and the Glance store must not be read at any point between the shelve and the guest running again.

scenario shelved-replica-is-used shelved_replica public
scenario shelved-replica-private-base-image shelved_replica private

CHANGED_MIB=128
# Allows for OpenStack API traffic, and for base image blocks that no compute host has.
MAX_SENT_MIB=13

has_signed_offer() { on controller journalctl -u quarry-seeder -o cat | grep "$1.*image seeded" | grep -q offered; }

# add_data SERVER HOST: writes new data beyond the end of a stopped guest's file system.
add_data() {
  on "$2" sh -c "head -c ${CHANGED_MIB}M /dev/urandom > /tmp/new &&
    qemu-io -c 'write -q -s /tmp/new 1536M ${CHANGED_MIB}M' $INSTANCES/$1/disk"
}

# private_image: uploads a private image with 32 MiB of data that is in no public image, and prints its ID.
private_image() {
  # When an image is deleted, hosts lose the chunks in its base file. Poll Glance now, so that deletions from earlier
  # scenarios do not take effect in the middle of this one.
  on controller quarry watch now > /dev/null
  on c1 sh -c "cp --sparse=always /shared/tiny.raw /tmp/own.raw && head -c 32M /dev/urandom >> /tmp/own.raw &&
    qemu-img convert -f raw -O qcow2 /tmp/own.raw /shared/own.qcow2"
  upload own own.qcow2 qcow2 private
}

# check_history SERVER HOST: after Nova has deleted the snapshot, the seeder finds the latest shelve (on HOST) and
# unshelve (on c2) by the instance's UUID, and by each request ID that Nova lists for the instance.
check_history() {
  local shelve_id unshelve_id what actions
  actions=$(api GET "$NOVA/servers/$1/os-instance-actions")
  shelve_id=$(jq -er 'first(.instanceActions[] | select(.action == "shelve")).request_id' <<< "$actions")
  unshelve_id=$(jq -er 'first(.instanceActions[] | select(.action == "unshelve")).request_id' <<< "$actions")
  for what in "${1^^}" "$shelve_id" "$unshelve_id"; do
    on controller quarry explain "$what" --json |
      jq -e --arg id "$1" --arg shelve "$2 $shelve_id" --arg unshelve "c2 $unshelve_id" '.instance == $id and
        [.snapshots[-1].events[] | select(.kind != "replica") | "\(.host) \(.requestId)"] == [$shelve, $unshelve]' \
        > /dev/null || fail "quarry explain $what does not show the shelve on $2 and the unshelve on c2"
  done
}

# shelved_replica public|private: the argument is the visibility of the base image.
shelved_replica() {
  local image id host store_before seeder_before store_sent seeder_sent
  if [ "$1" = public ]; then image=$(seeded_image tiny.qcow2); else image=$(private_image); fi
  [ "$1" = public ] || sign_private_image "$image"
  id=$(create "$image" c1)
  act "$id" '{"os-stop": null}'
  settle "$id" SHUTOFF
  add_data "$id" c1
  # The instance is first unshelved on a different host than the one that shelved it, and then on the same host.
  for host in c1 c2; do
    store_before=$(store_bytes)
    seeder_before=$(seeder_bytes)
    shelve "$id"
    POLL_SECONDS=1 wait_until $ACTION_SECONDS has_signed_offer "$(shelved_image "$id")"
    unshelve_prepared "$id" c2
    store_sent=$(($(store_bytes) - store_before))
    seeder_sent=$(($(seeder_bytes) - seeder_before))
    echo "TIMING Shelved on $host, unshelved on c2: in total, $((store_sent >> 20)) MiB came from the Glance store" \
      "and $((seeder_sent >> 20)) MiB from the seeder"
    [ $(((store_sent + seeder_sent) >> 20)) -le $MAX_SENT_MIB ] || fail "the changed blocks did not come from $host"
    check_history "$id" "$host"
  done
}
