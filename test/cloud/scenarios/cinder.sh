# cinder-volume runs on c1 behind the gateway. It creates a volume from an image, and uploads the volume as an image.
# Both must have the content of the first image.
CINDER=http://controller:8776/v3

has_pool() { WHO=admin api GET "$CINDER/scheduler-stats/get_pools" 2> /dev/null | grep -q files; }
volume_status() { api GET "$CINDER/volumes/$1" | jq -r .volume.status; }
is_volume_idle() { [[ $(volume_status "$1") =~ available|error ]]; }
is_volume_gone() { ! api GET "$CINDER/volumes/$1" > /dev/null 2>&1; }

scenario cinder
scenario lazy-cinder cinder
cinder() {
  local volume image since POLL_SECONDS=2
  on controller /shared/inside/cinder.sh api
  on c1 /shared/inside/cinder.sh volume
  wait_until 300 has_pool

  since=$(log_position)
  image=$(seeded_image tiny.qcow2)
  volume=$(api POST "$CINDER/volumes" "{volume: {size: 1, imageRef: \"$image\"}}" | jq -er .volume.id)
  wait_until 300 is_volume_idle "$volume"
  [ "$(volume_status "$volume")" = available ] || fail "the volume is $(volume_status "$volume")"
  on c1 sh -c "qemu-img compare /shared/tiny.qcow2 /var/lib/cinder/mnt/*/volume-$volume"
  node_log c1 "$since" | grep -q "$image" || missed "Cinder did not use the gateway"

  # The Cinder of Debian 13 fails to create an image without any property.
  api POST "$CINDER/volumes/$volume/action" '{"os-set_image_metadata": {metadata: {os_distro: "tiny"}}}' > /dev/null
  image=$(api POST "$CINDER/volumes/$volume/action" \
    '{"os-volume_upload_image": {image_name: "from-volume", disk_format: "qcow2"}}' | jq -er '.[].image_id')
  wait_until 300 is_active_image "$image"
  on controller qemu-img compare /shared/tiny.qcow2 "/var/lib/glance/images/$image"
  wait_until 120 is_volume_idle "$volume"
  api DELETE "$CINDER/volumes/$volume"
  wait_until 120 is_volume_gone "$volume"
}
