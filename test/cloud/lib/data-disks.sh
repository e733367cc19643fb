# Helpers for instances without an operating system, whose disks change only when the scenario writes to them. Each
# write is also applied to expected-SERVER.qcow2, and the two disks are compared byte by byte. This is stricter than
# booting a guest, and uses less CPU time.

BASE_IMAGE_MIB=48

# set_property IMAGE NAME VALUE
set_property() {
  request -o /dev/null -X PATCH -H 'Content-Type: application/openstack-images-v2.1-json-patch' \
    -d "[{\"op\": \"add\", \"path\": \"/$2\", \"value\": \"$3\"}]" "$GLANCE/images/$1"
}

# data_image: uploads a public image of random data and prints its ID. Saves the raw contents as data-ID.raw.
data_image() {
  local id raw=$CLOUD/shared/data.raw WHO=admin
  { head -c 1M /dev/zero; head -c ${BASE_IMAGE_MIB}M /dev/urandom; } > "$raw"
  truncate -s '>128M' "$raw"
  on controller qemu-img convert -f raw -O qcow2 /shared/data.raw /shared/data.qcow2
  id=$(new_image data.qcow2)
  set_property "$id" os_shutdown_timeout 0
  mv "$raw" "$CLOUD/shared/data-$id.raw"
  create_flavor one 1 2> /dev/null || true # The flavor may already exist.
  echo "$id"
}

seeded_data_image() { local id; id=$(data_image); await_raw_image "$id"; echo "$id"; }

# expect_image SERVER IMAGE: resets the expected contents of the instance's disk to this image.
expect_image() { on controller qemu-img create -q -f qcow2 -F raw -b "/shared/data-$2.raw" "/shared/expected-$1.qcow2" 3G; }

# guest_io SERVER COMMAND...: runs qemu-io commands in the instance's QEMU process, and on the expected disk.
guest_io() {
  local command host
  host=$(host_of "$1")
  for command in "${@:2}" flush; do
    on "$host" virsh -q qemu-monitor-command "$1" --hmp \
      "qemu-io -d /machine/peripheral/virtio-disk0/virtio-backend \"$command\"" > /dev/null
    on controller qemu-io -c "$command" "/shared/expected-$1.qcow2"
  done
}

# guest_writes SERVER OFFSET_MIB MIB: writes new data, and overwrites part of the base image's data with zeros.
guest_writes() {
  { printf 'private data of %s' "$1"; head -c "$3M" /dev/urandom; } > "$CLOUD/shared/random-$1"
  guest_io "$1" "write -q -s /shared/random-$1 $2M $3M" "write -q -z $((2048 + RANDOM % 4096 * 4))k 132k"
  rm "$CLOUD/shared/random-$1"
}

check_disk() {
  on "$(host_of "$1")" qemu-img compare -q -U "$INSTANCES/$1/disk" "/shared/expected-$1.qcow2" ||
    fail "the disk of $1 does not match the expected contents"
}

# create_used_instances COUNT IMAGE HOST [MIB [FLAVOR]]: creates instances, writes MIB (default: 16) to each disk, and
# stores the instance IDs in IDS.
create_used_instances() {
  local id
  IDS=()
  for _ in $(seq "$1"); do IDS+=("$(start_create "$2" "$3" "${5:-one}")"); done
  for id in "${IDS[@]}"; do
    settle "$id" ACTIVE
    expect_image "$id" "$2"
    guest_writes "$id" 64 "${4:-16}"
  done
}
