# cinder-volume runs on c1 and uses the gateway. It creates a volume from an image, then uploads the volume as a new
# image. Both must match the original image.
CINDER=http://controller:8776/v3

has_pool() { WHO=admin api GET "$CINDER/scheduler-stats/get_pools" 2> /dev/null | grep -q files; }
volume_status() { api GET "$CINDER/volumes/$1" | jq -r .volume.status; }
is_volume_idle() { [[ $(volume_status "$1") =~ available|error ]]; }
is_volume_deleted() { ! api GET "$CINDER/volumes/$1" > /dev/null 2>&1; }

start_cinder() {
  download_packages cinder-packages cinder-api cinder-scheduler cinder-volume
  on controller /shared/inside/cinder.sh api
  on c1 /shared/inside/cinder.sh volume
  wait_until 300 has_pool
}

# create_volume IMAGE: creates a volume from the image, and prints the volume ID.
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
  wait_until 120 is_volume_deleted "$1"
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

  # In Debian 13, Cinder fails to create an image that has no properties.
  api POST "$CINDER/volumes/$volume/action" '{"os-set_image_metadata": {metadata: {os_distro: "tiny"}}}' > /dev/null
  image=$(api POST "$CINDER/volumes/$volume/action" \
    '{"os-volume_upload_image": {image_name: "from-volume", disk_format: "qcow2"}}' | jq -er '.[].image_id')
  wait_until 300 is_active_image "$image"
  on controller qemu-img compare /shared/tiny.qcow2 "/var/lib/glance/images/$image"
  delete_volume "$volume"
}

# Nova rejects every reboot if it finds a Cinder endpoint that is down, so it normally looks for Cinder in region
# "none".
set_cinder_region() {
  on controller crudini --set /etc/nova/nova.conf cinder os_region_name "$1"
  on controller systemctl restart nova-api nova-conductor
  on c2 crudini --set "$(nova_directory c2)/nova.conf" cinder os_region_name "$1"
  restart_nova c2
}

# create_on_volume VOLUME HOST: creates a boot-from-volume instance, checks its first boot, and prints its ID.
create_on_volume() {
  local disk="{boot_index: 0, source_type: \"volume\", destination_type: \"volume\", uuid: \"$1\"}"
  create '' "$2" small "block_device_mapping_v2: [$disk]"
}
