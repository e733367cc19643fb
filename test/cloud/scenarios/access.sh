# Tests the permissions of the seeder's account, and trust in the CA of the OpenStack APIs.

# login IDENTITY [SCOPE]: prints a token, or nothing if Keystone rejects the request. Both are jq expressions.
login() {
  https --max-time 120 -o /dev/null -w '%header{x-subject-token}' \
    --json "$(jq -n "{auth: {identity: $1, ${2:+scope: $2}}}")" "$KEYSTONE/auth/tokens"
}

seeder_token() (
  # shellcheck disable=SC1091
  . "$CLOUD/controller/etc/quarry/openrc"
  login "{methods: [\"application_credential\"], application_credential:
    {id: \"$OS_APPLICATION_CREDENTIAL_ID\", secret: \"$OS_APPLICATION_CREDENTIAL_SECRET\"}}"
)

# expect_status PATTERN TOKEN METHOD URL [BODY [TYPE]]: fails unless the HTTP status matches the pattern.
# Also sends SERVICE_TOKEN, if it is set.
expect_status() {
  local status
  status=$(https --max-time 120 -o /dev/null -w '%{http_code}' -H "X-Auth-Token: $2" -X "$3" \
    ${SERVICE_TOKEN:+-H "X-Service-Token: $SERVICE_TOKEN"} \
    ${5:+-d "$(jq -nc "$5")" -H "Content-Type: application/${6:-json}"} "$4")
  echo "$3 $4: $status"
  [[ $status =~ ^($1)$ ]] || fail "$3 $4 returned $status, expected $1"
}

# expect_no_writes TOKEN ACTIVE QUEUED STAGED: expects Glance to refuse every kind of write to these three images.
expect_no_writes() {
  local refused='401|403|404' active=$GLANCE/images/$2 queued=$GLANCE/images/$3 staged=$GLANCE/images/$4
  local patch='openstack-images-v2.1-json-patch'
  expect_status "$refused" "$1" POST "$GLANCE/images" '{name: "planted"}'
  expect_status "$refused" "$1" PATCH "$active" '[{op: "replace", path: "/name", value: "changed"}]' "$patch"
  expect_status "$refused" "$1" PATCH "$active" '[{op: "replace", path: "/visibility", value: "public"}]' "$patch"
  expect_status "$refused" "$1" PUT "$active/tags/planted"
  expect_status "$refused" "$1" POST "$active/actions/deactivate"
  expect_status "$refused" "$1" POST "$active/actions/reactivate"
  expect_status "$refused" "$1" PUT "$GLANCE/cache/$2"
  expect_status "$refused" "$1" POST "$queued/members" '{member: "planted"}'
  expect_status "$refused" "$1" PUT "$queued/file" '"data"' octet-stream
  expect_status "$refused" "$1" PUT "$queued/stage" '"data"' octet-stream
  expect_status "$refused" "$1" POST "$queued/locations" '{url: "http://controller/planted"}'
  expect_status "$refused|409" "$1" PUT "$staged/file" '"data"' octet-stream
  expect_status "$refused" "$1" POST "$staged/import" '{method: {name: "glance-direct"}}'
  expect_status "$refused" "$1" POST "$GLANCE/tasks" '{type: "import", input: {}}'
  expect_status "$refused" "$1" POST "$GLANCE/metadefs/namespaces" '{namespace: "planted"}'
  expect_status "$refused" "$1" DELETE "$active"
}

all_images() { WHO=admin api GET "$GLANCE/images?visibility=all&limit=500" | jq -S .images; }

# With Glance's default middleware settings, neither the seeder's credential nor its user's password can write, with or
# without a service token. The image owner's properties imitate the context that context_is_admin is evaluated with.
scenario seeder-can-only-read
seeder_can_only_read() {
  local image queued staged before credential exchanged scoped unscoped token service user identity
  local formats='disk_format: "raw", container_format: "bare"' refused='401|403'
  user=$(sql 'select user_id from keystone.local_user where name = "quarry"')
  image=$(upload private tiny.qcow2 qcow2 private)
  queued=$(api POST "$GLANCE/images" "{$formats, user: \"$user\"}" | jq -er .id)
  staged=$(api POST "$GLANCE/images" "{$formats}" | jq -er .id)
  expect_status 204 "$(token)" PUT "$GLANCE/images/$staged/stage" '"data"' octet-stream
  before=$(all_images)

  identity="{methods: [\"password\"], password: {user: {id: \"$user\", password: \"secret\"}}}"
  credential=$(seeder_token)
  exchanged=$(login "{methods: [\"token\"], token: {id: \"$credential\"}}")
  scoped=$(login "$identity" '{project: {name: "quarry", domain: {id: "default"}}}')
  unscoped=$(login "$identity")
  [ -n "$unscoped" ] || fail "Keystone rejected the seeder's password"
  for token in "$credential" "$scoped"; do expect_status 200 "$token" GET "$GLANCE/images/$image/file"; done
  for token in "$credential" $exchanged "$scoped" "$unscoped"; do
    for service in '' "$token" invalid; do
      SERVICE_TOKEN=$service expect_no_writes "$token" "$image" "$queued" "$staged"
    done
    expect_status "$refused" "$token" POST "$KEYSTONE/users" '{user: {name: "thief"}}'
  done
  for token in "$credential" $exchanged; do
    expect_status "$refused" "$token" POST "$KEYSTONE/users/$user/application_credentials" \
      '{application_credential: {name: "wider"}}'
    expect_status "$refused" "$token" GET "$NOVA/servers"
  done
  doctor_reports controller 'sees the images of all projects' 'create images or modify their metadata' \
    'denies deletion and all other writes'
  diff <(echo "$before") <(all_images) || fail "the images have changed"
}

gateway_works() { on "$1" curl -fsS --max-time 60 -o /dev/null "$GATEWAY/versions"; }
quarry_processes() { on "$1" systemctl show --value -p InvocationID quarry-{seeder,node,standby}.service; }

# check_reports_ca_error HOST ARGUMENT...: expects the quarry command to fail and to report the untrusted CA.
check_reports_ca_error() {
  local text
  if text=$(on "$1" quarry "${@:2}" 2>&1); then fail "$2 on $1 unexpectedly succeeded: $text"; fi
  echo "$text"
  grep -qE 'add its CA to|CA certificate to' <<< "$text" || fail "$2 on $1 did not report the untrusted CA"
}

# Rotates the cloud's CA twice. Nova rereads its CA file for each connection, so Quarry must not need a restart either.
# The last CA remains in use after the scenario.
scenario private-ca
private_ca() {
  local image id host since before command late=late-$EPOCHSECONDS early=early-$EPOCHSECONDS
  image=$(BASE_IMAGE_MIB=8 seeded_data_image)
  create_used_instances 1 "$image" c1 8
  id=${IDS[0]}
  move_and_verify "$id" c2 "$image"
  before=$(for host in "${HOSTS[@]}"; do quarry_processes "$host"; done)
  has_join_command
  read -ra command < <(grep -o 'join .*' "$CLOUD/join-command")

  # First rotation: the operator initially forgets to make Quarry trust the new CA.
  create_ca "$late"
  cat "$CLOUD/shared/tls/$late.crt" >> "$CLOUD$CA_BUNDLE"
  # shellcheck disable=SC2064 # the variable is local
  trap "trust_ca $late" EXIT
  use_certificate "$late"
  for host in "${COMPUTES[@]}"; do check_reports_ca_error "$host" doctor --quick; done
  on controller sh -c 'rm -rf /tmp/first; mkdir /tmp/first; : > /tmp/first/quarry.toml'
  check_reports_ca_error controller "${command[@]}" --config /tmp/first/quarry.toml --data /tmp/first/data --no-start \
    --glance "$GLANCE" --fast-unshelve
  trust_ca "$late"
  trap - EXIT
  on_each "${COMPUTES[*]}" gateway_works

  # Second rotation: the operator adds the new CA before haproxy starts using it.
  create_ca "$early"
  trust_ca "$early"
  use_certificate "$early"
  since=$(log_position)
  move_and_verify "$id" c1 "$image"
  move_and_verify "$id" c2 "$image"
  glance_log "$since" | grep ' PUT .* service-tokens 1$' || fail "Nova's service token did not reach Glance"
  BASE_IMAGE_MIB=8 seeded_data_image
  [ "$before" = "$(for host in "${HOSTS[@]}"; do quarry_processes "$host"; done)" ] || fail "a Quarry service restarted"
  on_each "${COMPUTES[*]}" stop_node
  on_each "${COMPUTES[*]}" gateway_works
}

# move_and_verify SERVER HOST IMAGE: shelves and unshelves the instance. The disk must be prepared as a thin overlay on
# IMAGE, which proves that the disk writer reached the Nova API.
move_and_verify() {
  local since
  shelve "$1"
  since=$(log_position)
  unshelve "$1" "$2"
  check_disk "$1"
  check_prepared "$1" "$2" "$since"
  [ "$(backing_of "$1")" = "$(base_of "$3")" ] || fail "unexpected backing file: $(backing_of "$1")"
}
