# Images with a raw image, and their base files.

has_raw_image() { on controller journalctl -u quarry-seeder -o cat | grep -q "$1.*raw image published"; }

# seeded_image FILE: uploads a public image, waits until the seeder has made its raw image, and prints its id.
seeded_image() {
  local id
  id=$(new_image "$1")
  on controller quarry watch now > /dev/null
  POLL_SECONDS=1 wait_until $ACTION_SECONDS has_raw_image "$id"
  echo "$id"
}

# is_lazy HOST IMAGE, is_complete HOST IMAGE: the base file is a link, or a regular file.
is_lazy() { on "$1" test -L "$(base_of "$2")"; }
is_complete() { on "$1" test ! -L "$(base_of "$2")" -a -f "$(base_of "$2")"; }
is_from_quarry() { [ -n "$(on "$1" find $INSTANCES/_base/quarry -xdev -samefile "$(base_of "$2")")" ]; }
# The cache keeps no name of a file whose chunks it had before. Only the log then shows that Quarry has written it.
was_placed() { node_log "$1" @0 | grep "$2.*placed a base file" > /dev/null; }

# check_base HOST IMAGE FILE: waits for the complete base file. Fails unless Quarry has placed it, and it has the
# bytes of the raw FILE in the shared directory.
check_base() {
  wait_until $ACTION_SECONDS is_complete "$1" "$2"
  is_from_quarry "$1" "$2" || was_placed "$1" "$2" || fail "Nova wrote the base file of $2 on $1"
  on "$1" cmp "$(base_of "$2")" "/shared/$3"
}

# fetch_base HOST IMAGE [FLAVOR]: creates an instance and deletes it. "cache_image" would get the ordinary download.
fetch_base() {
  local id
  id=$(begin_create "$2" "$1" "${3:-small}")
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
