# The seeder's account, and the certificate authority of the APIs.

# login IDENTITY: prints a token, or nothing if Keystone refuses. The argument is a jq expression.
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

# answers PATTERN TOKEN METHOD URL [BODY]: fails unless the HTTP status has the pattern.
answers() {
  local status
  status=$(https --max-time 120 -o /dev/null -w '%{http_code}' -H "X-Auth-Token: $2" -X "$3" \
    ${5:+--json "$(jq -nc "$5")"} "$4")
  echo "$3 $4: $status"
  [[ $status =~ ^($1)$ ]] || fail "$3 $4 answers $status, not $1"
}

# A thief has the seeder's openrc file. He also tries to exchange its token for one without access rules.
scenario seeder-can-only-read
seeder_can_only_read() {
  local image token exchanged user refused='401|403'
  image=$(upload private tiny.qcow2 qcow2 private)
  user=$(sql 'select user_id from keystone.local_user where name = "quarry"')
  token=$(seeder_token)
  answers 200 "$token" GET "$GLANCE/images/$image/file"
  exchanged=$(login "{methods: [\"token\"], token: {id: \"$token\"}}")
  for token in "$token" $exchanged; do
    answers "$refused" "$token" DELETE "$GLANCE/images/$image"
    answers "$refused" "$token" POST "$GLANCE/images" '{name: "planted"}'
    answers "$refused" "$token" POST "$KEYSTONE/users" '{user: {name: "thief"}}'
    answers "$refused" "$token" POST "$KEYSTONE/users/$user/application_credentials" \
      '{application_credential: {name: "wider"}}'
    answers "$refused" "$token" GET "$NOVA/servers"
  done
  is_active_image "$image" || fail "the image is gone"
  doctor_says controller 'sees the images of all projects'
}

gateway_works() { on "$1" curl -fsS --max-time 60 -o /dev/null "$GATEWAY/versions"; }
quarry_processes() { on "$1" systemctl show --value -p InvocationID quarry-{seeder,node,standby}.service; }

# names_authority HOST ARGUMENT...: the command of Quarry fails, and names the cause.
names_authority() {
  local text
  if text=$(on "$1" quarry "${@:2}" 2>&1); then fail "$2 on $1 reports no problem: $text"; fi
  echo "$text"
  grep -qi 'authorit' <<< "$text" || fail "$2 on $1 does not name the certificate authority"
}

# The cloud gets a new authority twice. Nova reads its file for each connection, so Quarry must need no restart either.
# The cloud keeps the last authority.
scenario private-authority
private_authority() {
  local image id host since before command late=late-$EPOCHSECONDS early=early-$EPOCHSECONDS
  image=$(BASE_IMAGE_MIB=8 seeded_data_image)
  used_instances 1 "$image" c1 8
  id=${IDS[0]}
  move_exactly "$id" c2 "$image"
  before=$(for host in "${HOSTS[@]}"; do quarry_processes "$host"; done)
  has_join_command
  read -ra command < <(grep -o 'join .*' "$CLOUD/join-command")

  # The operator forgets Quarry at first.
  create_authority "$late"
  cat "$CLOUD/shared/tls/$late.crt" >> "$CLOUD$AUTHORITIES"
  # shellcheck disable=SC2064 # the variable is local
  trap "trust_authority $late" EXIT
  use_certificate "$late"
  for host in "${COMPUTES[@]}"; do names_authority "$host" doctor --quick; done
  on controller sh -c 'rm -rf /tmp/first; mkdir /tmp/first; : > /tmp/first/quarry.toml'
  names_authority controller "${command[@]}" --config /tmp/first/quarry.toml --data /tmp/first/data --no-start \
    --glance "$GLANCE" --fast-unshelve
  trust_authority "$late"
  trap - EXIT
  on_each "${COMPUTES[*]}" gateway_works

  # The operator adds the authority before haproxy uses it.
  create_authority "$early"
  trust_authority "$early"
  use_certificate "$early"
  since=$(log_position)
  move_exactly "$id" c1 "$image"
  move_exactly "$id" c2 "$image"
  glance_log "$since" | grep ' PUT .* service-tokens 1$' || fail "Nova's service token has not reached Glance"
  BASE_IMAGE_MIB=8 seeded_data_image
  [ "$before" = "$(for host in "${HOSTS[@]}"; do quarry_processes "$host"; done)" ] || fail "Quarry has restarted"
  on_each "${COMPUTES[*]}" stop_node
  on_each "${COMPUTES[*]}" gateway_works
}

# move_exactly SERVER HOST IMAGE: the disk is prepared, and is thin, so the writer has reached the Nova API.
move_exactly() {
  local since
  shelve "$1"
  since=$(log_position)
  unshelve "$1" "$2"
  check_disk "$1"
  check_prepared "$1" "$2" "$since"
  [ "$(backing_of "$1")" = "$(base_of "$3")" ] || fail "the backing file is $(backing_of "$1")"
}
