# shellcheck shell=bash
# Operations that fail or take an unusual path in stock Nova too. Quarry must not make them, or later ones, any worse.

# Nova refuses two unsigned images because the user requires a trusted certificate. Unshelves must stay fast.
scenario trusted-certificates
trusted_certificates() {
  local id refused
  id=$(create "$(image_id tiny)" c2)
  for _ in 1 2; do
    refused=$(start_create "$(seeded_image tiny.qcow2)" c1 small 'trusted_image_certificates: ["a-certificate"]')
    settle "$refused" ERROR
  done
  move_prepared "$id" c1
}

# A fast unshelve fails when libvirt starts the guest. The retry on the same host must work while the node is stopped.
scenario retry-without-node
retry_without_node() {
  local id snapshot_id since hook=$CLOUD/c1/etc/libvirt/hooks/qemu
  # shellcheck disable=SC2016 # the hook expands its own arguments
  install -D -m 0755 <(printf '#!/bin/sh\n[ "$2" != prepare ] || ! rm /run/fail-next-guest 2> /dev/null\n') "$hook"
  on c1 systemctl restart libvirtd
  restart_nova c1
  id=$(create "$(image_id tiny)" c1)
  shelve "$id"
  snapshot_id=$(shelved_image "$id")
  since=$(log_position)
  on c1 touch /run/fail-next-guest
  start_unshelve "$id" c1
  wait_until "$ACTION_SECONDS" on c1 test ! -e /run/fail-next-guest
  settle "$id" SHELVED_OFFLOADED
  check_prepared "$id" c1 "$since"
  stop_node c1
  wait_until 60 on c1 test ! -L "$(base_of "$snapshot_id")"
  unshelve "$id" c1
  check_guest "$id"
  rm "$hook"
}

# The operator's rescue kernel and ramdisk have the disk format raw, and seeders have signed them.
scenario rescue-raw-kernel
rescue_raw_kernel() {
  local id part file conf
  local -A names=([kernel]=vmlinuz [ramdisk]=initrd.img)
  conf=$(nova_directory c1)/nova.conf
  for part in kernel ramdisk; do
    file=rescue-$part.raw
    on controller mcopy -n -i /shared/tiny.raw@@1M "::${names[$part]}" "/shared/$file"
    truncate -s %512 "$CLOUD/shared/$file"
    on c1 crudini --set "$conf" libvirt "rescue_${part}_id" "$(seeded_image "$file")"
  done
  restart_nova c1
  for part in kernel ramdisk; do on c1 crudini --del "$conf" libvirt "rescue_${part}_id"; done
  id=$(create "$(image_id tiny)" c1)
  act "$id" '{rescue: {}}' > /dev/null
  settle "$id" RESCUE
  for part in kernel ramdisk; do on c1 cmp "$INSTANCES/$id/$part.rescue" "/shared/rescue-$part.raw"; done
  restart_nova c1
}
