# Manages the hosts. Each has its own systemd, cgroup, and mount, PID and network namespaces, and can reach only the
# other hosts.

MIN_MEMORY_GIB=7
MIN_DISK_GIB=8

# requires WHAT COMMAND...: runs a trial command. If it fails, prints the requirement and the command's last message.
requires() {
  local output
  output=$("${@:2}" 2>&1) || echo "$1 (${output##*$'\n'})"
}

try_cgroup() {
  local probe=$CGROUP-probe-$$ status=0
  [ -n "$CGROUP_ROOT" ] || { echo "none is mounted"; return 1; }
  mkdir "$probe" || return
  ls "$probe/cgroup.kill" || status=1
  rmdir "$probe"
  return $status
}

# Prints one line for each requirement that this machine does not meet.
missing_requirements() {
  local system directory=$CLOUD gib
  system="$(sed -n 's/^PRETTY_NAME="\(.*\)"/\1/p' /etc/os-release 2> /dev/null) on $(uname -m)"
  grep -qsx VERSION_CODENAME=bookworm /etc/os-release && [[ $system == *x86_64 ]] ||
    echo "Debian 12 on x86-64 (this is $system)"
  gib=$(awk '$1 == "MemTotal:" { printf "%d", $2 / 2^20 }' /proc/meminfo)
  [ "$gib" -ge $MIN_MEMORY_GIB ] || echo "$MIN_MEMORY_GIB GiB of memory (it has $gib GiB)"
  until [ -d "$directory" ]; do directory=$(dirname "$directory"); done
  gib=$(($(df --output=avail -k "$directory" | tail -n 1) >> 20))
  [ "$gib" -ge $MIN_DISK_GIB ] || echo "$MIN_DISK_GIB GiB of free disk space in $directory (it has $gib GiB)"
  [ "$(id -u)" = 0 ] || { echo "root (this is the user $(id -un))"; return; }

  requires 'access to /dev/fuse' dd if=/dev/fuse count=0
  requires 'a writable cgroup2 file system with cgroup.kill, from Linux 5.14' try_cgroup
  requires 'permission to create namespaces' unshare --mount --pid --net --uts --ipc --cgroup --fork --mount-proc true
  # run.sh installs iproute2 if it is missing, but a check changes nothing.
  ! command -v tc > /dev/null || requires 'veth, bridges and traffic shaping in the kernel' unshare --net sh -ec '
    ip link add switch type bridge
    ip link add one type veth peer name other
    tc qdisc add dev one root handle 1: htb
    tc filter add dev one parent 1: protocol ip u32 match ip dport 1 0xffff flowid 1:0
    tc qdisc add dev other root tbf rate 1mbit burst 16k latency 200ms'
  # shellcheck disable=SC2016 # the inner shell expands the variable
  requires 'overlayfs in the kernel' unshare --mount sh -ec 'mount -t overlay -o lowerdir=/etc:/usr overlay "$0"' "$directory"
}

address_of() {
  case $1 in
    controller) echo 10.77.0.1 ;;
    c1) echo 10.77.0.11 ;;
    c2) echo 10.77.0.12 ;;
  esac
}

init_of() { head -n 1 "$CGROUP/$1/init.scope/cgroup.procs" 2> /dev/null; }

# on HOST COMMAND...: runs a command as root on a host.
on() {
  local init_pid=''
  read -r init_pid 2> /dev/null < "$CGROUP/$1/init.scope/cgroup.procs" || true # nsenter reports a host that is down.
  nsenter -t "$init_pid" -m -u -i -n -p -C env -i PATH=/usr/local/bin:/usr/sbin:/usr/bin HOME=/root LANG=C.UTF-8 "${@:2}"
}

# The file "kolla" contains the name of the compute host that uses the Kolla layout, or "none".
is_kolla() { [ "$1" = "$(< "$CLOUD/kolla")" ]; }
layout_of() { if is_kolla "$1"; then echo kolla; else echo packages; fi; }
nova_directory() { if is_kolla "$1"; then echo /etc/kolla/nova; else echo /etc/nova; fi; }
nova_user() { on "$1" stat -c %u /var/lib/nova/instances; }

# Prints the CPU time that the hosts and all steps have used so far.
cpu_seconds() { awk '$1 == "usage_usec" { printf "%d", $2 / 1e6 }' "$CGROUP/cpu.stat"; }

is_populated() { grep -qs 'populated 1' "$CGROUP/$1/cgroup.events"; }
is_empty() { ! is_populated "$1"; }
is_cloud_running() { [ -e "$CLOUD/cloud.done" ] && is_populated controller && is_populated c1 && is_populated c2; }
has_booted() { [ -n "$(init_of "$1")" ] && [[ $(on "$1" systemctl is-system-running 2>&1) =~ ^(running|degraded) ]]; }

copy_tree() {
  local root=$CLOUD/$1 host
  mkdir "$root"
  cp -al "$CLOUD/tree/usr" "$root/" # Hard links are safe: dpkg replaces files instead of modifying them.
  find "$CLOUD/tree" -mindepth 1 -maxdepth 1 ! -name usr -exec cp -a --sparse=always -t "$root" {} +
  echo "$1" > "$root/etc/hostname"
  tr -d - < /proc/sys/kernel/random/uuid > "$root/etc/machine-id"
  echo "127.0.0.1 localhost" > "$root/etc/hosts"
  for host in "${HOSTS[@]}"; do echo "$(address_of "$host") $host"; done >> "$root/etc/hosts"
  : > "$root/etc/resolv.conf"
}

create_network() {
  local host
  ip netns add "$NAME-switch"
  ip -n "$NAME-switch" link add switch up type bridge
  for host in "${HOSTS[@]}"; do
    ip netns add "$NAME-$host"
    ip -n "$NAME-switch" link add "$host" type veth peer name eth0 netns "$NAME-$host"
    ip -n "$NAME-switch" link set "$host" master switch up
    ip -n "$NAME-$host" address add "$(address_of "$host")/24" dev eth0
    ip -n "$NAME-$host" link set eth0 up
    ip -n "$NAME-$host" link set lo up
    ip -n "$NAME-$host" route add default dev eth0
  done
}

start_host() { copy_tree "$1"; boot_host "$1"; }

# Kills all of a host's processes and boots it again. Unlike a power failure, this does not lose unsynced data.
crash_host() { kill_cgroup "$1"; boot_host "$1"; }

boot_host() {
  mkdir -p "$CGROUP/$1"
  (
    echo $BASHPID > "$CGROUP/$1/cgroup.procs"
    exec setsid nsenter --net="/run/netns/$NAME-$1" unshare --mount --pid --uts --ipc --cgroup \
      setsid --fork "$HERE/lib/boot.sh" "$CLOUD/$1" "$CLOUD/shared"
  ) > "$CLOUD/logs/boot-$1.log" 2>&1 < /dev/null
  within 300 has_booted "$1" || fail "$1 did not boot: $(cat "$CLOUD/logs/boot-$1.log")"
}

# kill_cgroup NAME: kills all processes in one of the cloud's cgroups, and removes the cgroup.
kill_cgroup() {
  [ -d "$CGROUP/$1" ] || return 0
  echo 1 > "$CGROUP/$1/cgroup.kill"
  within 120 is_empty "$1" && find "$CGROUP/${1#.}" -depth -type d -delete
}

# A clean shutdown is unnecessary because the next run creates new hosts. The hosts' files are kept until then.
stop_cloud() {
  local name status=0
  rm -f "$CLOUD/cloud.done"
  kill_cgroup . || { echo "Could not remove the cgroup $CGROUP." >&2; status=1; }
  for name in "${HOSTS[@]}" switch; do
    [ ! -e "/run/netns/$NAME-$name" ] || ip netns delete "$NAME-$name" || status=1
  done
  rm -f "$CLOUD"/*.xfs
  return "$status"
}

# Live migration uses the first free ports in libvirt's range.
MIGRATION_PORTS='49152 49153'

# limit_device NAMESPACE DEVICE RATE: throttles a device, except for RabbitMQ, ssh, libvirt and all APIs but Glance.
limit_device() {
  local tc=(tc -n "$NAME-$1") port side
  "${tc[@]}" qdisc add dev "$2" root handle 1: htb default 1
  "${tc[@]}" class add dev "$2" parent 1: classid 1:1 htb rate "$3" quantum 1514
  "${tc[@]}" qdisc add dev "$2" parent 1:1 tbf rate "$3" burst 16k latency 200ms
  for side in sport dport; do
    for port in 22 5000 5672 8774 8778 9696 16509 $MIGRATION_PORTS; do
      "${tc[@]}" filter add dev "$2" parent 1: protocol ip u32 match ip $side "$port" 0xffff flowid 1:0
    done
  done
}

# slow_link HOST RATE: throttles image transfers to and from a host.
slow_link() {
  fast_link "$1"
  limit_device switch "$1" "$2"
  limit_device "$1" eth0 "$2"
}

# slow_store RATE: throttles only connections to Glance, in both directions. Undo it with "fast_link controller".
slow_store() {
  limit_port switch controller dport "$1"
  limit_port controller eth0 sport "$1"
}

# limit_port NAMESPACE DEVICE dport|sport RATE
limit_port() {
  local tc=(tc -n "$NAME-$1")
  "${tc[@]}" qdisc add dev "$2" root handle 1: htb
  "${tc[@]}" class add dev "$2" parent 1: classid 1:1 htb rate "$4" quantum 1514
  "${tc[@]}" qdisc add dev "$2" parent 1:1 tbf rate "$4" burst 16k latency 200ms
  "${tc[@]}" filter add dev "$2" parent 1: protocol ip u32 match ip "$3" 9292 0xffff flowid 1:1
}

fast_link() {
  tc -n "$NAME-switch" qdisc del dev "$1" root 2> /dev/null || true
  tc -n "$NAME-$1" qdisc del dev eth0 root 2> /dev/null || true
}

# link_bytes HOST tx|rx: prints the number of bytes that the host has sent or received.
link_bytes() { on "$1" cat "/sys/class/net/eth0/statistics/$2_bytes"; }

# recent_errors SECONDS: prints the latest Nova errors and Quarry log lines from the last SECONDS.
recent_errors() {
  local host since
  since=$(date -u -d "-$1 seconds" '+%F %T')
  for host in "${HOSTS[@]}"; do
    [ -n "$(init_of "$host")" ] || continue
    echo "--- $host"
    grep -ahs ' ERROR ' "$CLOUD/$host"/var/log/nova/*.log | awk -v since="$since" '$0 >= since' | tail -n 5
    on "$host" timeout 20 journalctl -q -u 'quarry-*' -o cat -n 8 --since "-$1s" 2>&1
  done
}
