# Instances without an operating system, so only the scenario changes a disk. It makes each change in
# expected-SERVER.qcow2 too, and compares the two byte by byte. That is stricter than a boot, and needs less CPU time.

BASE_IMAGE_MIB=48

# set_property IMAGE NAME VALUE
set_property() {
  request -o /dev/null -X PATCH -H 'Content-Type: application/openstack-images-v2.1-json-patch' \
    -d "[{\"op\": \"add\", \"path\": \"/$2\", \"value\": \"$3\"}]" "$GLANCE/images/$1"
}

# data_image: uploads a public image of random data, and prints its id. Its raw form is data-ID.raw.
data_image() {
  local id raw=$CLOUD/shared/data.raw WHO=admin
  { head -c 1M /dev/zero; head -c ${BASE_IMAGE_MIB}M /dev/urandom; } > "$raw"
  truncate -s '>128M' "$raw"
  on controller qemu-img convert -f raw -O qcow2 /shared/data.raw /shared/data.qcow2
  id=$(new_image data.qcow2)
  set_property "$id" os_shutdown_timeout 0
  mv "$raw" "$CLOUD/shared/data-$id.raw"
  create_flavor one 1 2> /dev/null || true # It may exist.
  echo "$id"
}

seeded_data_image() { local id; id=$(data_image); await_raw_image "$id"; echo "$id"; }

# expect_image SERVER IMAGE: the disk must now equal this image.
expect_image() { on controller qemu-img create -q -f qcow2 -F raw -b "/shared/data-$2.raw" "/shared/expected-$1.qcow2" 3G; }

# guest_does SERVER COMMAND...: the QEMU of the instance runs these commands of qemu-io.
guest_does() {
  local command host
  host=$(host_of "$1")
  for command in "${@:2}" flush; do
    on "$host" virsh -q qemu-monitor-command "$1" --hmp \
      "qemu-io -d /machine/peripheral/virtio-disk0/virtio-backend \"$command\"" > /dev/null
    on controller qemu-io -c "$command" "/shared/expected-$1.qcow2"
  done
}

# guest_writes SERVER OFFSET_MIB MIB: writes new data, and replaces a part of the base image with zeros.
guest_writes() {
  { printf 'private data of %s' "$1"; head -c "$3M" /dev/urandom; } > "$CLOUD/shared/random-$1"
  guest_does "$1" "write -q -s /shared/random-$1 $2M $3M" "write -q -z $((2048 + RANDOM % 4096 * 4))k 132k"
  rm "$CLOUD/shared/random-$1"
}

check_disk() {
  on "$(host_of "$1")" qemu-img compare -q -U "$INSTANCES/$1/disk" "/shared/expected-$1.qcow2" ||
    fail "the disk of $1 is wrong"
}

# used_instances COUNT IMAGE HOST [MIB [FLAVOR]]: sets IDS to new instances whose guests have written 16 MiB.
used_instances() {
  local id
  IDS=()
  for _ in $(seq "$1"); do IDS+=("$(begin_create "$2" "$3" "${5:-one}")"); done
  for id in "${IDS[@]}"; do
    settle "$id" ACTIVE
    expect_image "$id" "$2"
    guest_writes "$id" 64 "${4:-16}"
  done
}
