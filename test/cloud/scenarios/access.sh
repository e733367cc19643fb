# Tests the permissions of the seeder's account, and trust in the CA of the OpenStack APIs.

# login IDENTITY: prints a token, or nothing if Keystone rejects the request. IDENTITY is a jq expression.
login() {
  https --max-time 120 -o /dev/null -w '%header{x-subject-token}' --json "$(jq -n "{auth: {identity: $1}}")" \
    "$KEYSTONE/auth/tokens"
}

seeder_token() (
  # shellcheck disable=SC1091
  . "$CLOUD/controller/etc/quarry/openrc"
  login "{methods: [\"application_credential\"], application_credential:
    {id: \"$OS_APPLICATION_CREDENTIAL_ID\", secret: \"$OS_APPLICATION_CREDENTIAL_SECRET\"}}"
)

# expect_status PATTERN TOKEN METHOD URL [BODY]: fails unless the HTTP status matches the pattern.
expect_status() {
  local status
  status=$(https --max-time 120 -o /dev/null -w '%{http_code}' -H "X-Auth-Token: $2" -X "$3" \
    ${5:+--json "$(jq -nc "$5")"} "$4")
  echo "$3 $4: $status"
  [[ $status =~ ^($1)$ ]] || fail "$3 $4 returned $status, expected $1"
}

# An attacker who has stolen the seeder's openrc file can only read images, even after trying to exchange the token for
# one without access rules.
scenario seeder-can-only-read
seeder_can_only_read() {
  local image token exchanged user refused='401|403'
  image=$(upload private tiny.qcow2 qcow2 private)
  user=$(sql 'select user_id from keystone.local_user where name = "quarry"')
  token=$(seeder_token)
  expect_status 200 "$token" GET "$GLANCE/images/$image/file"
  exchanged=$(login "{methods: [\"token\"], token: {id: \"$token\"}}")
  for token in "$token" $exchanged; do
    expect_status "$refused" "$token" DELETE "$GLANCE/images/$image"
    expect_status "$refused" "$token" POST "$GLANCE/images" '{name: "planted"}'
    expect_status "$refused" "$token" POST "$KEYSTONE/users" '{user: {name: "thief"}}'
    expect_status "$refused" "$token" POST "$KEYSTONE/users/$user/application_credentials" \
      '{application_credential: {name: "wider"}}'
    expect_status "$refused" "$token" GET "$NOVA/servers"
  done
  is_active_image "$image" || fail "the image is no longer active"
  doctor_reports controller 'sees the images of all projects'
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
