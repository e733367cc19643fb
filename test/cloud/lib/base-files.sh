# Helpers for seeded images and their base files.

has_raw_image() { on controller journalctl -u quarry-seeder -o cat | grep 'raw image published' | grep -q "$1"; }

# seeded_image FILE: uploads a public image, waits for the seeder to publish its raw image, and prints the image ID.
seeded_image() {
  local id
  id=$(new_image "$1")
  on controller quarry watch now > /dev/null
  POLL_SECONDS=1 wait_until $ACTION_SECONDS has_raw_image "$id"
  echo "$id"
}

# is_lazy HOST IMAGE, is_complete HOST IMAGE: a lazy base file is a symlink, and a complete one is a regular file.
is_lazy() { on "$1" test -L "$(base_of "$2")"; }
is_complete() { on "$1" test ! -L "$(base_of "$2")" -a -f "$(base_of "$2")"; }
is_from_quarry() { [ -n "$(on "$1" find $INSTANCES/_base/quarry -xdev -samefile "$(base_of "$2")")" ]; }
# If the cache already had a base file's chunks, it keeps no hard link to the file, so only the log shows that Quarry
# wrote it.
was_placed() { node_log "$1" @0 | grep "$2.*placed a base file" > /dev/null; }

# check_base HOST IMAGE FILE: waits for the base file to be complete. Fails unless Quarry placed it and it is identical
# to the raw FILE in the shared directory.
check_base() {
  wait_until $ACTION_SECONDS is_complete "$1" "$2"
  is_from_quarry "$1" "$2" || was_placed "$1" "$2" || fail "the base file of $2 on $1 was written by Nova, not by Quarry"
  # Unlike cmp, qemu-img skips the holes that both files have, but it ignores a different number of trailing zeros.
  on "$1" qemu-img compare -q -U -f raw -F raw "$(base_of "$2")" "/shared/$3" &&
    [ "$(on "$1" stat -L -c %s "$(base_of "$2")")" = "$(stat -c %s "$CLOUD/shared/$3")" ] ||
    fail "the base file of $2 on $1 differs from $3"
}

# fetch_base HOST IMAGE [FLAVOR]: makes Quarry place the base file, by creating and deleting an instance.
# cache_image would trigger an ordinary download instead.
fetch_base() {
  local id
  id=$(start_create "$2" "$1" "${3:-small}")
  settle "$id" ACTIVE
  delete_server "$id"
}

# Removes all images from Nova's cache and from Quarry's cache. The host must have no instances.
empty_caches() {
  stop_node "$1"
  on "$1" rm -rf /var/lib/quarry/cache
  on "$1" find $INSTANCES/_base -xdev -ignore_readdir_race '(' -type f -o -type l ')' -delete
  start_node "$1"
  wait_for_node "$1"
}

lists_image() { on "$1" quarry images --json | grep -q "\"$2\""; }
