# Runs OpenStack's own integration tests (Tempest) with Quarry enabled on both compute hosts. These steps are selected
# by --tempest. They change Keystone's catalog, so they run after all other scenarios.

TEMPEST=$CLOUD/shared/tempest

# The compute tests that transfer an image: snapshots, shelving, rebuilding, rescue, resizing and migration.
COMPUTE_TESTS='^tempest\.api\.compute\.(images\.|admin\.test_(servers_on_multinodes\.Unshelve|migrations\..*(resize|migration$|migration\[)'
COMPUTE_TESTS+='|live_migration\.LiveMigrationTest\.|servers\..*rebuild)|servers\.test_(server_rescue\.|(server_actions|servers_negative'
COMPUTE_TESTS+='|delete_server|server_rescue_negative)\..*(shelv|rebuil|backup|resiz|rescue_|snapshot|image)))'
IMAGE_TESTS='^tempest\.api\.image\.(?!.*test_compute_)'
# Nova must reject unsafe images. The omitted cases never reach Nova, because Glance rejects their upload.
FORMAT_TESTS='test_images_formats.*test_compute_(?!.*\((backing|data-file|unknown-feature)\))(?!.*mismatch.*\(raw\))'
# These tests require a floating IP, a security group or a DNS server, so they also fail without Quarry.
EXCLUDED_TESTS='ServerActionsTestJSON\.test_rebuild_server\[|security_group|test_task_create_fake_image_location'

# install_tempest HOST: unpacks Tempest's packages without running their scripts.
install_tempest() {
  local deb
  [ ! -e "$CLOUD/$1/opt/has-tempest" ] || return 0
  download_packages tempest-packages python3-tempest python3-stestr
  for deb in "$CLOUD"/shared/tempest-packages/*.deb; do
    dpkg-deb --fsys-tarfile "$deb" | tar -x --keep-directory-symlink -C "$CLOUD/$1"
  done
  touch "$CLOUD/$1/opt/has-tempest"
}

# upload_boot_sector_image NAME: the guest is a boot sector that writes some memory to its disk and halts, so it changes
# the disk without using CPU time.
upload_boot_sector_image() {
  local id raw=$CLOUD/shared/$1.raw WHO=admin
  python3 - "$raw" <<'PYTHON'
import os, struct, sys
sector = bytearray(512)
sector[:16] = bytes.fromhex('31c08ed8be207cb80043cd13faf4ebfd')  # int 13h, function 43h; then halt
sector[32:48] = struct.pack('<BBHHHQ', 16, 0, 120, 0, 0, 4096)
sector[446:462] = struct.pack('<B3sB3sII', 0x80, b'\x20\x21\x00', 0x83, b'\xfe\xff\xff', 2048, 16384)
sector[510:] = b'\x55\xaa'
with open(sys.argv[1], 'wb') as disk:
    disk.write(sector.ljust(2**20, b'\0') + os.urandom(8 * 2**20))
    disk.truncate(64 * 2**20)
PYTHON
  on controller qemu-img convert -f raw -O qcow2 "/shared/$1.raw" "/shared/$1.qcow2"
  id=$(upload "$1" "$1.qcow2" qcow2 public)
  # The guest ignores shutdown requests, so Nova must not wait for it.
  request -X PATCH -H 'Content-Type: application/openstack-images-v2.1-json-patch' \
    -d '[{"op": "add", "path": "/os_shutdown_timeout", "value": "0"}]' "$GLANCE/images/$id" > /dev/null
  await_raw_image "$id"
}

# Writes the images for FORMAT_TESTS, and Tempest's list of them. Each is large enough for the gateway to cache it.
write_format_images() {
  mkdir -p "$TEMPEST/images"
  on c1 env -C /shared/tempest/images sh -e > "$TEMPEST/images/manifest.yaml" <<'SCRIPT'
entry() { echo "- {name: $1, filename: $1, format: $2, usable: $3}"; }
convert() { name=$1; shift; rm -f "$name"; head -c 2M /dev/urandom > data; qemu-img convert -f raw -O "$@" data "$name"; }
echo images:
convert raw raw; entry raw raw true
convert qcow2 qcow2; entry qcow2 qcow2 true
convert zstd qcow2 -c -o compression_type=zstd; entry zstd qcow2 true
convert vmdk vmdk -o subformat=streamOptimized; entry vmdk vmdk true
convert backing qcow2; qemu-img rebase -u -F raw -b /etc/passwd backing; entry backing qcow2 false
convert data-file qcow2 -o data_file=/tmp/outside; cat data >> data-file; entry data-file qcow2 false
convert unknown-feature qcow2; printf '\100' | dd of=unknown-feature bs=1 seek=78 conv=notrunc status=none
entry unknown-feature qcow2 false
qemu-img convert -f raw -O qcow2 backing nested; entry nested qcow2 false
SCRIPT
}

# Registers the gateway of c1 under its own service type, so that the image tests can use it in place of Glance.
register_gateway() {
  local service WHO=admin
  ! api GET "$KEYSTONE/services" | grep -q '"gateway"' || return 0
  service=$(api POST "$KEYSTONE/services" '{service: {name: "gateway", type: "gateway"}}' | jq -er .service.id)
  api POST "$KEYSTONE/endpoints" \
    "{endpoint: {service_id: \"$service\", interface: \"public\", region_id: \"RegionOne\", url: \"$GATEWAY\"}}" > /dev/null
}

prepare_controller() {
  local WHO=admin
  on controller runuser -u glance -- glance-manage db_load_metadefs > /dev/null
  api GET "$NOVA/flavors/one" > /dev/null 2>&1 || create_flavor one 1
  # Serves the image for the web-download import method.
  on controller systemd-run -q --collect --unit scenario-web python3 -m http.server -d /shared 80
}

# tempest_config PART CATALOG_TYPE
tempest_config() {
  cat <<INI
[DEFAULT]
log_file = tempest.log
[oslo_concurrency]
lock_path = locks
[auth]
admin_username = admin
admin_password = secret
admin_project_name = admin
admin_domain_name = Default
create_isolated_networks = false
[identity]
uri_v3 = $KEYSTONE
ca_certificates_file = $CA_BUNDLE
[service-clients]
http_timeout = 180
[service_available]
# Otherwise, Tempest skips most server tests. The instances still have no network.
neutron = true
cinder = false
swift = false
horizon = false
[validation]
run_validation = false
[enforce_scope]
nova = true
glance = true
[compute]
image_ref = $(image_id tempest-a)
image_ref_alt = $(image_id tempest-b)
flavor_ref = one
flavor_ref_alt = small
min_compute_nodes = 2
max_microversion = latest
build_timeout = 400
build_interval = 2
[compute-feature-enabled]
resize = true
shelve_migrate = true
stable_rescue = true
block_migration_for_live_migration = true
[image]
catalog_type = $2
http_image = http://controller/tempest-a.qcow2
http_qcow2_image = http://controller/tempest-a.qcow2
images_manifest_file = /shared/tempest/images/manifest.yaml
disk_formats = qcow2,raw,vmdk,iso,vhd
[image-feature-enabled]
import_image = true
image_format_enforcement = $([ "$1" = formats ] && echo false || echo true)
INI
}

# run_tempest PART CATALOG_TYPE REGEX: fails unless at least one test passed and none failed.
run_tempest() {
  local work=$TEMPEST/$1 packages=/usr/lib/python3/dist-packages passed failed
  install_tempest c1
  prepare_controller
  register_gateway
  write_format_images
  upload_boot_sector_image tempest-a
  upload_boot_sector_image tempest-b
  rm -rf "$work"
  mkdir -p "$work"
  printf '[DEFAULT]\ntest_path=%s/tempest/api\ntop_dir=%s\ngroup_regex=([^\\.]*\\.)*\n' $packages $packages > "$work/.stestr.conf"
  tempest_config "$1" "$2" > "$work/tempest.conf"
  on c1 env -C "/shared/tempest/$1" TEMPEST_CONFIG_DIR=. TEMPEST_CONFIG=tempest.conf PYTHON=python3 \
    python3 -m stestr run --concurrency 3 --exclude-regex "$EXCLUDED_TESTS" "$3" > "$work/output" 2>&1 || true
  passed=$(grep -c '\.\.\. ok$' "$work/output" || true)
  failed=$(grep -c '\.\.\. FAILED$' "$work/output" || true)
  echo "TIMING $passed passed, $failed failed, $(grep -c '\.\.\. SKIPPED' "$work/output" || true) skipped by Tempest"
  grep '\.\.\. FAILED$' "$work/output" || true
  [[ $passed -gt 0 && $failed = 0 ]] || fail "see $work/output"
}

count_in_node_logs() { local host; for host in "${COMPUTES[@]}"; do node_log "$host" "$2"; done | grep -c "$1" || true; }

tempest_compute() {
  local since prepared
  since=$(log_position)
  run_tempest compute image "$COMPUTE_TESTS"
  prepared=$(count_in_node_logs 'prepared the disk' "$since")
  echo "TIMING Quarry prepared $prepared disks, and placed $(count_in_node_logs 'placed a base file' "$since") base files"
  [ "$prepared" -gt 0 ] || missed "Quarry prepared no disks, so the tests did not cover it"
}

tempest_formats() { run_tempest formats image "$FORMAT_TESTS"; }
tempest_image() { run_tempest image gateway "$IMAGE_TESTS"; }
