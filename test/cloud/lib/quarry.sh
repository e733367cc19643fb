# Installs Quarry as docs/install.md describes, and switches between its modes.
GATEWAY=http://127.0.0.1:9292

# install_package HOST [NAME]: installs NAME.deb from the shared directory, or the container image built from it.
install_package() {
  local name=${2:-quarry} image script
  if is_kolla "$1"; then
    image=$(cat "$CLOUD/shared/$name.image")
    script=$(on "$1" podman run --rm --network none --entrypoint cat "$image" /usr/share/quarry/host/quarry-setup)
    on "$1" sh -s "$image" <<< "$script"
  else
    on "$1" dpkg --install --force-confold "/shared/$name.deb"
  fi
}

# purge_package HOST: uninstalls Quarry, including its settings and keys.
purge_package() {
  if is_kolla "$1"; then
    on "$1" sh -c 'quarry-setup --remove && rm -r /etc/quarry /var/lib/quarry'
  else
    on "$1" dpkg --purge quarry
  fi
}

has_join_command() { on controller quarry join --show > "$CLOUD/join-command"; }

# join_cluster HOST: joins and approves the host. After a purge, the approval revokes the host's old certificate.
join_cluster() {
  local command
  [ ! -e "$CLOUD/$1/etc/quarry/quarry.d/join.toml" ] || return 0
  read -ra command < <(grep -o 'quarry join .*' "$CLOUD/join-command")
  if [ "$1" = $CA_FILE_HOST ]; then
    install_ca "$1" # A purge deletes the file.
    install -D -m 0644 <(echo "origin.caFile = \"$CA_FILE\"") "$CLOUD/$1/etc/quarry/quarry.d/ca.toml"
  fi
  on "$1" "${command[@]}" --glance "${GLANCE%/v2}"
  on controller quarry hosts approve "$1" --yes
}

# check_approved HOST: fails unless the host has exactly one valid certificate, which is approved.
check_approved() {
  local states
  states=$(on controller quarry hosts --json |
    jq -r --arg name "$1" '.[] | select(.name == $name and .state != "removed") | .state')
  [ "$states" = approved ] || fail "expected one approved certificate for $1, found: $states"
}

install_quarry() {
  on_each "${HOSTS[*]}" install_package
  on controller /shared/inside/seeder.sh
  POLL_SECONDS=1 wait_until $ACTION_SECONDS has_join_command
  on_each "${COMPUTES[*]}" join_cluster
  on_each "${COMPUTES[*]}" reserve_disk
  use_mode prepared
}

nova_starts() { grep -ac 'Creating RPC server for service compute' "$CLOUD/$1/var/log/nova/nova-compute.log" || true; }
has_nova_started() { [ "$(nova_starts "$1")" -gt "$2" ]; }

restart_nova() {
  local starts
  wait_until 200 has_nova_started "$1" 0
  starts=$(nova_starts "$1")
  on "$1" systemctl restart nova-compute
  wait_until 200 has_nova_started "$1" "$starts"
}

# reserve_disk HOST: sets reserved_host_disk_mb to the value that "quarry doctor" recommends, if any.
reserve_disk() {
  local mib
  mib=$({ on "$1" quarry doctor --quick || true; } | sed -n 's/.*"reserved_host_disk_mb = \([0-9]*\)".*/\1/p')
  [ -z "$mib" ] || on "$1" crudini --set "$(nova_directory "$1")/nova.conf" DEFAULT reserved_host_disk_mb "$mib"
}

# set_endpoint HOST URL: sets Nova's Glance endpoint. With an empty URL, Nova uses Glance directly.
set_endpoint() {
  local file
  file=$(nova_directory "$1")/nova.conf
  [ "$(on "$1" crudini --get "$file" glance endpoint_override 2> /dev/null || true)" != "$2" ] || return 0
  if [ -z "$2" ]; then
    on "$1" crudini --del "$file" glance endpoint_override
  elif is_kolla "$1"; then
    on "$1" crudini --merge "$file" < "$CHECKOUT/deploy/kolla/nova-compute.conf"
  else
    on "$1" crudini --set "$file" glance endpoint_override "$2"
  fi
  restart_nova "$1"
}

# nova_settings MODE: prints the [nova] section of Quarry's configuration for this mode.
nova_settings() {
  [[ $1 != off && $1 != gateway ]] || return 0
  printf '[nova]\nurl = "%s"\n' "$NOVA"
  [ "$1" != lazy ] || printf 'baseFiles = "lazy"\n'
}

# enable_unit HOST UNIT: enables and starts a unit. "systemctl enable" reloads systemd even if nothing has changed.
enable_unit() {
  on "$1" systemctl is-enabled -q "$2" || on "$1" systemctl enable -q "$2"
  on "$1" systemctl start "$2"
}

# configure_node HOST MODE
configure_node() {
  local file=$CLOUD/$1/etc/quarry/quarry.d/nova.toml settings
  settings=$(nova_settings "$2")
  [ -z "$settings" ] || enable_unit "$1" quarry-writer.socket
  if [ "$settings" != "$(cat "$file" 2> /dev/null)" ]; then
    echo "$settings" > "$file"
    on "$1" systemctl restart quarry-node
    [ -n "$settings" ] || on "$1" systemctl disable -q --now quarry-writer.socket quarry-writer.service
  fi
  case $2 in
    prepared | lazy) enable_unit "$1" quarry-fuse ;;
    whole) on "$1" systemctl disable -q --now quarry-fuse ;;
    *) on "$1" systemctl disable -q quarry-fuse ;;
  esac
}

# configure_seeder SETTINGS: applies settings that override seeder.toml, and restarts the seeder if they changed.
configure_seeder() {
  local file=$CLOUD/controller/etc/quarry/seeder.d/scenario.toml
  [ "$1" != "$(cat "$file" 2> /dev/null)" ] || return 0
  install -D -m 0644 <(echo "$1") "$file"
  on controller systemctl restart quarry-seeder
  on_each "${COMPUTES[*]}" wait_for_node
}

# Being connected is not enough: after repeated crashes, a node stays in passthrough mode for a minute.
is_serving() {
  local status
  status=$(on "$1" quarry status 2>&1 | tr -s '\n ' ' ') || return 1
  [[ $status == *'with 2 other hosts'* && $status != *'is in passthrough mode'* ]]
}
wait_for_node() { POLL_SECONDS=1 wait_until 180 is_serving "$1"; }
start_node() { on "$1" systemctl start quarry-node; }
stop_node() { on "$1" systemctl stop quarry-node; }

set_mode() {
  configure_node "$1" "$2"
  if [ "$2" = off ]; then set_endpoint "$1" ''; else set_endpoint "$1" $GATEWAY; fi
}

# use_mode MODE: configures all compute hosts.
#   off       Nova uses Glance directly
#   gateway   Nova uses the gateway, without fast unshelves
#   prepared  fast unshelves, with base files as configured by "quarry join --fast-unshelve"
#   whole     fast unshelves, with only whole base files because the FUSE server is disabled
#   lazy      fast unshelves, with only lazy base files
use_mode() {
  on_each "${COMPUTES[*]}" set_mode "$1"
  on_each "${COMPUTES[*]}" wait_for_node
}

# reset_cloud MODE: undoes any changes made by an earlier scenario, even one that failed.
reset_cloud() {
  local host
  for host in "${HOSTS[@]}"; do
    on "$host" systemctl stop 'scenario-*' 'cinder-*'
    on "$host" systemctl reset-failed
    fast_link "$host"
  done
  start_glance
  on controller systemctl start quarry-seeder
  for host in "${COMPUTES[@]}"; do
    rm -f "$CLOUD/$host/etc/quarry/quarry.d/scenario.toml"
    start_node "$host"
  done
  configure_seeder ''
  delete_everything
  use_mode "$1"
}

# seeder_metric NAME: prints one of the seeder's metrics, summed over all labels.
seeder_metric() {
  on controller curl -fsS --unix-socket /var/lib/quarry/control.sock http://quarry/metrics |
    awk -F '[{ ]' -v name="$1" '$1 == name { sum += $NF } END { if (NR == 0) exit 1; printf "%.0f", sum }'
}

# Prints the total bytes that the seeder has sent to hosts from its cache.
seeder_bytes() { seeder_metric quarry_sent_bytes_total; }

# Prints the total bytes that Glance has sent, both over the controller's link and to the seeder on the same host.
store_bytes() {
  local read_bytes sent_bytes packets header_bytes=66
  read_bytes=$(seeder_metric quarry_watch_read_bytes_total) || return
  sent_bytes=$(seeder_bytes) || return
  # Subtract packet headers, so that the ACKs for an upload do not count as data read from the Glance store.
  packets=$(on controller cat /sys/class/net/eth0/statistics/tx_packets)
  echo $(($(link_bytes controller tx) - packets * header_bytes - sent_bytes + read_bytes))
}

# Prints the current time in the format that node_log accepts.
log_position() { date +@%s.%6N; }
node_log() { on "$1" journalctl -u quarry-node -o cat --since "$2"; }
was_prepared() { node_log "$2" "$3" | grep 'prepared the disk' | grep -q "$1"; }

# check_prepared SERVER HOST LOG_POSITION: fails unless Quarry has prepared the disk since LOG_POSITION.
check_prepared() {
  within 120 was_prepared "$@" ||
    fail "Quarry did not prepare the disk of $1. $(node_log "$2" "$3" | grep 'Nova downloads the whole snapshot')"
  ! prints "$1.*cannot query the Nova API" "$2" journalctl -u quarry-writer -o cat --since "$3" ||
    fail "the disk writer could not query the Nova API for $1"
}

# unshelve_prepared SERVER HOST: unshelves the instance and checks the guest. Fails unless Quarry prepared the disk.
unshelve_prepared() {
  local since
  since=$(log_position)
  unshelve "$1" "$2"
  check_guest "$1"
  check_prepared "$1" "$2" "$since"
}

move_prepared() { shelve "$1"; unshelve_prepared "$1" "$2"; }

# move SERVER HOST: shelves and unshelves the instance, and checks the guest. Does not require a prepared disk.
move() { shelve "$1"; unshelve "$1" "$2"; check_guest "$1"; }

# prints PATTERN HOST COMMAND...: prints a command's output, and succeeds if the output matches the pattern.
prints() {
  local text
  text=$(on "${@:2}" 2>&1) || true
  echo "$text"
  grep -q "$1" <<< "$text"
}
