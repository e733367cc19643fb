# OpenStack API helpers. Requests are made as the user in WHO: alice (the default), bob or admin.
# They use curl because the openstack command takes seconds to start.
KEYSTONE=https://controller:5000/v3
NOVA=https://controller:8774/v2.1
GLANCE=https://controller:9292/v2
INSTANCES=/var/lib/nova/instances
# Timeout in seconds for a single Nova action or guest boot.
ACTION_SECONDS=400

https() { on controller curl -sS --cacert "$CA_BUNDLE" "$@"; }

new_token() {
  local who=${WHO:-alice} project
  case $who in alice) project=alpha ;; bob) project=beta ;; *) project=$who ;; esac
  jq -n --arg user "$who" --arg project "$project" '{id: "default"} as $domain | {auth: {
    identity: {methods: ["password"], password: {user: {name: $user, password: "secret", domain: $domain}}},
    scope: {project: {name: $project, domain: $domain}}}}' |
    https --max-time 120 -o /dev/null -w '%header{x-subject-token}' --json @- $KEYSTONE/auth/tokens
}

# Keystone tokens expire after an hour, so a cached token is replaced after 20 minutes.
token() {
  local file=$CLOUD/token-${WHO:-alice}
  [ -n "$(find "$file" -mmin -20 -size +0 2> /dev/null)" ] || new_token > "$file"
  echo "$(< "$file")"
}

request() { https --fail-with-body --max-time 300 -H "X-Auth-Token: $(token)" "$@"; }

# api METHOD URL [BODY]: the body is a jq expression, so its keys need no quotes.
api() { request -X "$1" -H 'X-OpenStack-Nova-API-Version: 2.93' ${3:+--json "$(jq -nc "$3")"} "$2"; }
sql() { on controller mysql -Ne "$1"; }

start_glance() {
  on controller systemctl start glance-api
  POLL_SECONDS=2 wait_until 200 api GET "$GLANCE/images" > /dev/null
}

# glance_log LOG_POSITION: prints haproxy's log line for each Glance request that has finished since LOG_POSITION.
glance_log() { on controller journalctl -u haproxy -o cat --since "$1"; }

# Images

image_id() { api GET "$GLANCE/images?name=$1" | jq -er '.images[0].id'; }
is_active_image() { [ "$(api GET "$GLANCE/images/$1" | jq -r .status)" = active ]; }
snapshots_of() { WHO=admin api GET "$GLANCE/images?instance_uuid=$1&sort=created_at:desc"; }
shelved_image() { snapshots_of "$1" | jq -er '.images[0].id'; }
cache_name() { printf %s "$1" | sha1sum | cut -c1-40; }
base_of() { echo "$INSTANCES/_base/$(cache_name "$1")"; }

# upload NAME FILE FORMAT VISIBILITY: uploads FILE from the shared directory, and prints the new image's ID.
upload() {
  local id fields="name: \"$1\", disk_format: \"$3\", container_format: \"bare\", visibility: \"$4\""
  id=$(api POST "$GLANCE/images" "{$fields}" | jq -er .id)
  request -H 'Content-Type: application/octet-stream' -T "/shared/$2" "$GLANCE/images/$id/file" >&2
  echo "$id"
}

# new_image [FILE]: uploads a public image and prints its ID. The ID is new, so no host has the image in _base.
new_image() {
  local file=${1:-tiny.qcow2}
  WHO=admin upload "new-$RANDOM" "$file" "${file##*.}" public
}

# cache_image HOST IMAGE: makes Nova download the image into _base, as "openstack aggregate cache image" does.
cache_image() {
  local zone WHO=admin
  zone=$(api GET "$NOVA/os-aggregates" | jq -e ".aggregates[] | select(.name == \"$1\") | .id")
  api POST "$NOVA/os-aggregates/$zone/images" "{cache: [{id: \"$2\"}]}"
  wait_until $ACTION_SECONDS on "$1" test -e "$(base_of "$2")"
}

# Instances

act() { api POST "$NOVA/servers/$1/action" "$2"; }
server_field() { WHO=admin api GET "$NOVA/servers/$1" | jq -r ".server | $2"; }
state_of() { server_field "$1" '"\(.status) \(."OS-EXT-STS:task_state")"'; }
host_of() { server_field "$1" '."OS-EXT-SRV-ATTR:host"'; }
backing_of() { on "$(host_of "$1")" qemu-img info -U --output=json "$INSTANCES/$1/disk" | jq -r '."backing-filename"'; }
has_status() { [ "$(state_of "$1")" = "$2 null" ]; }
is_deleted() { ! WHO=admin api GET "$NOVA/servers/$1" > /dev/null 2>&1; }

# Polls Nova's database, because an API request costs ten times as much CPU time.
has_no_task() {
  [ -z "$(sql "select 1 from nova_api.build_requests where instance_uuid = '$1' union select 1 from nova.instances
    where uuid = '$1' and not deleted and (task_state is not null or vm_state in ('building', 'shelved'))")" ]
}

# BUILD and SHELVED are intermediate states between two tasks.
is_idle() { has_no_task "$1" && [[ $(state_of "$1") =~ ^([A-Z_]+)\ null$ && ! ${BASH_REMATCH[1]} =~ ^(BUILD|SHELVED)$ ]]; }
wait_for_idle() { POLL_SECONDS=0.5 wait_until $ACTION_SECONDS is_idle "$1"; }

# settle SERVER STATUS: waits until the server has no task in progress. Fails unless it then has this status.
settle() {
  POLL_SECONDS=0.5 within $ACTION_SECONDS has_no_task "$1" || fail "server $1 is still $(state_of "$1")"
  ! has_status "$1" "$2" || return 0
  wait_for_idle "$1"
  has_status "$1" "$2" || fail "server $1 is $(state_of "$1"), expected $2"
}

# start_create IMAGE HOST [FLAVOR [MORE_FIELDS]]: requests a new instance and prints its ID, without waiting.
# The instance can migrate only if HOST is "any".
start_create() {
  local fields="name: \"test\", imageRef: \"$1\", flavorRef: \"${3:-small}\", networks: \"none\""
  [ "$2" = any ] || fields+=", availability_zone: \"$2\""
  api POST "$NOVA/servers" "{server: {$fields, ${4:-}}}" | jq -er .server.id
}

# create IMAGE HOST [FLAVOR [MORE_FIELDS]]: creates an instance, checks its first boot, and prints its ID.
create() {
  local id
  id=$(start_create "$@")
  settle "$id" ACTIVE
  check_guest "$id" >&2
  echo "$id"
}

shelve() { act "$1" '{shelve: null}'; settle "$1" SHELVED_OFFLOADED; }
start_unshelve() { act "$1" "{unshelve: {availability_zone: \"$2\"}}"; }
unshelve() { start_unshelve "$1" "$2"; settle "$1" ACTIVE; }
rebuild() { act "$1" "{rebuild: {imageRef: \"$2\"}}" > /dev/null; settle "$1" ACTIVE; }

# snapshot SERVER NAME: snapshots the instance and prints the new image's ID.
snapshot() {
  local id
  id=$(act "$1" "{createImage: {name: \"$2\"}}" | jq -er .image_id)
  POLL_SECONDS=1 wait_until $ACTION_SECONDS is_active_image "$id"
  wait_for_idle "$1"
  echo "$id"
}

resize() { act "$1" "{resize: {flavorRef: \"$2\"}}"; confirm_resize "$1"; }

confirm_resize() {
  settle "$1" VERIFY_RESIZE
  act "$1" '{confirmResize: null}'
  wait_until $ACTION_SECONDS has_status "$1" ACTIVE
}

delete_server() { api DELETE "$NOVA/servers/$1"; wait_until $ACTION_SECONDS is_deleted "$1"; }

# Deletes all instances, and all images except "tiny".
delete_everything() {
  local id host WHO=admin
  for id in $(api GET "$NOVA/servers?all_tenants=1" | jq -r '.servers[].id'); do
    delete_server "$id"
  done
  for id in $(api GET "$GLANCE/images?limit=500" | jq -r '.images[] | select(.name != "tiny") | .id'); do
    api DELETE "$GLANCE/images/$id" || true # Nova may have deleted a snapshot with its instance.
    for host in "${COMPUTES[@]}"; do on "$host" rm -f "$(base_of "$id")"; done
  done
  rm -f "$CLOUD"/guest-*
}

# Guests. The file guest-SERVER contains the console line from the last boot that was checked.

# guest_line SERVER HOST: is polled during every boot, so it starts as few processes as possible.
guest_line() {
  local init_pid line found=''
  read -r init_pid < "$CGROUP/$2/init.scope/cgroup.procs" || return 0
  while IFS= read -r line || [ -n "$line" ]; do
    if [[ $line =~ GUEST\ .*\ end ]]; then found=${BASH_REMATCH[0]}; fi
  done 2> /dev/null < "/proc/$init_pid/root$INSTANCES/$1/console.log" || true # The guest may not have started yet.
  echo "$found"
}
last_line() { [ ! -e "$CLOUD/guest-$1" ] || echo "$(< "$CLOUD/guest-$1")"; }
has_new_line() {
  local line
  line=$(guest_line "$1" "$2")
  [ -n "$line" ] && [ "$line" != "$(last_line "$1")" ]
}

# expect_disk_of SOURCE SERVER: expects SERVER's next boot to find the disk in the state that SOURCE left it in.
expect_disk_of() { cp "$CLOUD/guest-$1" "$CLOUD/guest-$2"; }
expect_new_disk() { rm "$CLOUD/guest-$1"; }

# check_guest SERVER: waits for a new boot. Fails unless the files are intact and match what the previous boot left.
check_guest() {
  local host line expected=' boot=1 '
  host=$(host_of "$1")
  if [[ $(last_line "$1") =~ left=([0-9a-f]+) ]]; then expected=" found=${BASH_REMATCH[1]} "; fi
  within $ACTION_SECONDS has_new_line "$1" "$host" || fail "guest $1 on $host did not boot"
  line=$(guest_line "$1" "$host")
  echo "$line" > "$CLOUD/guest-$1"
  echo "$host: $line"
  [[ $line == *' verdict=ok '* ]] || fail "guest $1 has corrupt files"
  [[ $line == *"$expected"* ]] || fail "guest $1 booted from the wrong disk: expected$expected"
}
