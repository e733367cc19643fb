# cinder-volume runs on c1 behind the gateway. It creates a volume from an image, and uploads the volume as an image.
# Both must have the content of the first image.
CINDER=http://controller:8776/v3

has_pool() { WHO=admin api GET "$CINDER/scheduler-stats/get_pools" 2> /dev/null | grep -q files; }
volume_status() { api GET "$CINDER/volumes/$1" | jq -r .volume.status; }
is_volume_idle() { [[ $(volume_status "$1") =~ available|error ]]; }
is_volume_gone() { ! api GET "$CINDER/volumes/$1" > /dev/null 2>&1; }

start_cinder() {
  on controller /shared/inside/cinder.sh api
  on c1 /shared/inside/cinder.sh volume
  wait_until 300 has_pool
}

# create_volume IMAGE: prints the id.
create_volume() {
  local volume
  volume=$(api POST "$CINDER/volumes" "{volume: {size: 1, imageRef: \"$1\"}}" | jq -er .volume.id)
  wait_until 300 is_volume_idle "$volume"
  [ "$(volume_status "$volume")" = available ] || fail "the volume is $(volume_status "$volume")"
  echo "$volume"
}

delete_volume() {
  wait_until 120 is_volume_idle "$1"
  api DELETE "$CINDER/volumes/$1"
  wait_until 120 is_volume_gone "$1"
}

scenario lazy-cinder cinder
cinder() {
  local volume image since POLL_SECONDS=2
  start_cinder
  since=$(log_position)
  image=$(seeded_image tiny.qcow2)
  volume=$(create_volume "$image")
  on c1 sh -c "qemu-img compare /shared/tiny.qcow2 /var/lib/cinder/mnt/*/volume-$volume"
  node_log c1 "$since" | grep -q "$image" || missed "Cinder did not use the gateway"

  # The Cinder of Debian 13 fails to create an image without any property.
  api POST "$CINDER/volumes/$volume/action" '{"os-set_image_metadata": {metadata: {os_distro: "tiny"}}}' > /dev/null
  image=$(api POST "$CINDER/volumes/$volume/action" \
    '{"os-volume_upload_image": {image_name: "from-volume", disk_format: "qcow2"}}' | jq -er '.[].image_id')
  wait_until 300 is_active_image "$image"
  on controller qemu-img compare /shared/tiny.qcow2 "/var/lib/glance/images/$image"
  delete_volume "$volume"
}

# Nova refuses each reboot while it finds a Cinder that does not run. So it usually looks in the region "none".
set_cinder_region() {
  on controller crudini --set /etc/nova/nova.conf cinder os_region_name "$1"
  on controller systemctl restart nova-api nova-conductor
  on c2 crudini --set "$(nova_directory c2)/nova.conf" cinder os_region_name "$1"
  restart_nova c2
}

# Measures the unshelve of an instance that boots from a volume. Nova copies no disk, so a small image is enough.
volume_timings() {
  local volume disk id unshelve_ms runs=()
  start_cinder
  on c2 /shared/inside/cinder.sh share
  trap 'set_cinder_region none' EXIT
  set_cinder_region RegionOne
  volume=$(create_volume "$(image_id tiny)")
  disk="{boot_index: 0, source_type: \"volume\", destination_type: \"volume\", uuid: \"$volume\"}"
  # The instance starts on the host that unshelves it later, because the first volume of a host takes longer.
  id=$(create '' c2 small "block_device_mapping_v2: [$disk]")
  for _ in 1 2 3; do
    stop_guest "$id"
    shelve "$id"
    unshelve_ms=$(time_task "$id" begin_unshelve "$id" c2)
    runs+=("$unshelve_ms")
    settle "$id" ACTIVE
    check_guest "$id"
  done
  unshelve_ms=$(median "${runs[@]}")
  figure volume.unshelve "$unshelve_ms"
  echo "TIMING An instance on a volume: unshelve $unshelve_ms ms, the median of ${runs[*]}"
  delete_server "$id"
  delete_volume "$volume"
}
