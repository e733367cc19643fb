#!/usr/bin/env bash
# Builds a real OpenStack cloud on this machine and runs scenarios in it. See README.md.
set -uo pipefail
umask 022
. "$(dirname "${BASH_SOURCE[0]}")/lib/all.sh"

SHORT=(rebuild-poisons-cache nodes-stopped shelved-replica-is-used whole-base-file lazy-boot-kill-all seeder-can-only-read)
BUILD_LIMIT_SECONDS=3600
SCENARIO_LIMIT_SECONDS=1800
TIMINGS_LIMIT_SECONDS=4800

usage() {
  cat <<TEXT
Usage: npm run test:cloud -- [OPTION...] [SCENARIO...]

Builds an OpenStack cloud from Debian packages, installs Quarry from this checkout, runs scenarios, and stops the cloud.
Requires root on Debian 12. Runs all scenarios by default. SCENARIO can be a glob pattern, such as 'unshelve-*'.

  --short     run the scenarios that CI runs:
              ${SHORT[*]}
  --tempest   run OpenStack's own compute and image tests with Quarry, after any other selected scenarios
  --timings[=MIB,...]
              compare shelve and unshelve times with and without Quarry. MIB is the amount of data that the guest
              has changed (default: 128,2048). QUARRY_TIMING_VARIANTS selects the rows to measure
              (default: 'prepared lacking'):
                prepared  an unshelve on a host that holds a replica
                lacking   an unshelve on a host that has neither a replica nor the base image
                whole     an unshelve without FUSE
                at-once   an unshelve immediately after the shelve
  --replica-timings[=MIB,...]
              compare unshelves on a host that holds a replica, for a public and a private base image, with unshelves
              of a boot-from-volume instance. Implies --xfs
  --shelve-timings
              compare shelves with and without Quarry in alternating rounds
  --download-timings
              compare Nova's downloads from a fast Glance store with and without the gateway
  --boot-timings[=PART,...]
              measure instance creation from a Debian image, with and without Quarry's base files.
              Parts: $ALL_BOOT_PARTS
  --json FILE write the measurements to this file, in seconds and bytes
  --kolla HOST
              the compute host that runs Nova and Quarry in containers: c1, c2 or none.
              Default: c2, or none for timings and --bare
  --xfs       put the instances and the cache of each compute host on one loop-mounted XFS file system.
              Implies --kolla none. The scenarios xfs-* imply this option, and are otherwise skipped
  --bare      start a cloud without Quarry and run no scenarios, to try a manual installation
  --keep      leave the cloud running at the end
  --reuse     use the running cloud, upgrade Quarry in it, and leave it running
  --stop      stop the running cloud
  --on HOST [COMMAND...]
              run a command or a shell on a host of the running cloud: ${HOSTS[*]}
  --list      list the scenarios
  --check     only check that this machine can run the cloud, and print each requirement that it does not meet

QUARRY_CLOUD_DIR    directory for all files and logs ($CLOUD)
QUARRY_CLOUD_SUITE  Debian release of the hosts: trixie (13, Nova 31) or bookworm (12, Nova 26; defaults to --kolla none)
QUARRY_CLOUD_NAME   name of the cgroup, and prefix of the network namespaces ($NAME)
TEXT
}

die() { echo "$*" >&2; exit 2; }

select_scenarios() {
  local name is_known=false
  for name in "${SCENARIOS[@]}"; do
    # shellcheck disable=SC2053 # the argument is a pattern
    if [[ $name == $1 ]]; then selected+=("$name") is_known=true; fi
  done
  $is_known || die "Unknown scenario \"$1\". Use --list to list the scenarios."
}

select_boot_parts() {
  local part
  for part in ${1//,/ }; do
    [[ " $ALL_BOOT_PARTS " == *" $part "* ]] || die "Unknown --boot-timings part \"$part\". Use --help to list the parts."
  done
  export BOOT_PARTS=${1//,/ }
}

check_machine() {
  local reasons
  reasons=$(missing_requirements | sed 's/^/  /')
  [ -z "$reasons" ] || die "This machine cannot run the test cloud, which requires:"$'\n'"$reasons"
}

# step NAME LIMIT_SECONDS FUNCTION...: runs a function in its own cgroup and prints a one-line result.
# The function runs in the background because bash defers traps until a foreground command exits.
step() {
  local name=$1 limit=$2 log=$CLOUD/logs/$1.log start=$SECONDS status=0 result cpu
  mkdir -p "$CGROUP/step"
  cpu=$(cpu_seconds)
  timeout --foreground "$limit" "$HERE/lib/step.sh" "${@:3}" > "$log" 2>&1 < /dev/null {lock}>&- &
  wait $! || status=$?
  kill_cgroup step
  case $status in
    0) result=ok ;;
    "$MISSED") result=MISSED ;;
    124) result=TIMEOUT ;;
    *) result=FAILED ;;
  esac
  printf '%-8s %-36s %4d s %4d CPU s\n' "$result" "$name" $((SECONDS - start)) $(($(cpu_seconds) - cpu))
  if [ "$status" != 0 ]; then
    { tail -n 40 "$log"; recent_errors "$((SECONDS - start))"; } | cut -c1-300 | sed 's/^/         /'
  fi
  return "$status"
}

# Cleans up and prints the summary. A selected scenario that did not run counts as failed.
finish() {
  local status=$?
  trap '' INT TERM HUP PIPE
  disown -a # Otherwise bash reports the killed step.
  kill_cgroup step || status=1
  if $keeps; then
    echo "The cloud is still running. Stop it with: npm run test:cloud -- --stop"
  else
    stop_cloud || status=1
  fi
  [ "$passed" = "${#selected[@]}" ] || { echo "The logs are in $CLOUD/logs."; status=$((status ? status : 1)); }
  printf '\n%s passed, %s failed\n' "$passed" $((${#selected[@]} - passed))
  exit "$status"
}

selected=() passed=0 keeps=false reuses=false stops=false is_bare=false has_tempest=false instances=plain kolla='' json=''
while [ $# -gt 0 ]; do
  case $1 in
    -h | --help) usage; exit ;;
    --list) printf '%s\n' "${SCENARIOS[@]}"; exit ;;
    --check) check_machine; exit ;;
    --on)
      [ -n "$(init_of "${2:-}")" ] || die "The host \"${2:-}\" is not running. Start the cloud with --keep."
      [ $# -gt 2 ] || set -- "$@" bash
      on "${@:2}"
      exit ;;
    --short) selected+=("${SHORT[@]}") ;;
    --tempest) has_tempest=true ;;
    --timings) selected+=(timings) ;;
    --replica-timings) selected+=(replica-timings) instances=xfs ;;
    --timings=* | --replica-timings=*)
      export TIMING_SIZES=${1#*=}
      [[ $TIMING_SIZES =~ ^[0-9]+(,[0-9]+)*$ ]] || die "--timings takes sizes in MiB, such as 128,2048."
      if [[ $1 == --replica-* ]]; then selected+=(replica-timings) instances=xfs; else selected+=(timings); fi ;;
    --shelve-timings | --download-timings) selected+=("${1#--}") ;;
    --boot-timings) selected+=(boot-timings) ;;
    --boot-timings=*) selected+=(boot-timings); select_boot_parts "${1#*=}" ;;
    --kolla)
      [[ ${2:-} =~ ^(c1|c2|none)$ ]] || die "--kolla requires c1, c2 or none."
      kolla=$2
      shift ;;
    --json)
      json=${2:-}
      echo '{}' > "$json" || die "--json requires a writable file."
      shift ;;
    --xfs) instances=xfs ;;
    --bare) is_bare=true keeps=true kolla=${kolla:-none} ;;
    --keep) keeps=true ;;
    --reuse) reuses=true keeps=true ;;
    --stop) stops=true ;;
    -*) die "Unknown option $1. Use --help to list the options." ;;
    *) select_scenarios "$1" ;;
  esac
  shift
done
! $has_tempest || selected+=(tempest-compute tempest-formats tempest-image)
if $is_bare; then
  if $reuses || [ ${#selected[@]} -gt 0 ]; then die "--bare cannot be combined with --reuse or with scenarios."; fi
elif [ ${#selected[@]} = 0 ]; then
  for name in "${SCENARIOS[@]}"; do
    [[ $name == xfs-* && $instances = plain ]] || selected+=("$name")
  done
fi
[[ " ${selected[*]}" != *" xfs-"* ]] || instances=xfs
[ $instances = plain ] || [ "${kolla:=none}" = none ] || die "--xfs requires --kolla none."
# Debian 12's crun requires a higher locked-memory limit than many machines allow.
[ "$SUITE" != bookworm ] || $reuses || kolla=${kolla:-none}

$stops || $reuses || check_machine
mkdir -p "$CLOUD/logs" "$CLOUD/shared" || exit 2
exec {lock}> "$CLOUD/lock"
flock --nonblock "$lock" || die "Another run is using $CLOUD. Wait for it to finish, or stop it."
if $stops; then stop_cloud; exit; fi

if $reuses; then
  is_cloud_running || die "No cloud is running in $CLOUD. Start one with --keep."
  [ $instances = plain ] || [ -e "$CLOUD/c1.xfs" ] || die "The running cloud does not use XFS. Stop it with --stop."
  [ -z "$kolla" ] || is_kolla "$kolla" || die "The running cloud has a different --kolla layout. Stop it with --stop."
else
  ! is_populated . || die "The cloud \"$NAME\" is already running. Use it with --reuse, or stop it with --stop."
  tools=(mmdebstrap iproute2 binutils podman crun)
  [[ ${selected[*]} != *boot-timings* ]] || tools+=(debootstrap)
  [ $instances = plain ] || tools+=(xfsprogs)
  "$CHECKOUT/deploy/install-test-packages.sh" "${tools[@]}" > /dev/null || exit 2
  rm -f "$CLOUD"/logs/*.log
  [[ ${selected[*]} != *timings* ]] || kolla=${kolla:-none}
  echo "${kolla:-c2}" > "$CLOUD/kolla"
fi

trap finish EXIT
trap 'exit 129' HUP
trap 'exit 130' INT
trap 'exit 141' PIPE
trap 'exit 143' TERM

echo "The cloud is in $CLOUD. The first build takes 5 to 15 minutes."
step build "$BUILD_LIMIT_SECONDS" build_files || exit 1
[[ ${selected[*]} != *boot-timings* ]] || step build-debian "$BUILD_LIMIT_SECONDS" build_debian || exit 1
$reuses || step start-openstack "$SCENARIO_LIMIT_SECONDS" start_cloud $instances || exit 1
if $is_bare; then exit 0; fi
step install-quarry "$SCENARIO_LIMIT_SECONDS" install_quarry || exit 1
for name in "${selected[@]}"; do
  limit=$SCENARIO_LIMIT_SECONDS
  [[ $name != *timings && $name != tempest-* ]] || limit=$TIMINGS_LIMIT_SECONDS
  if step "$name" "$limit" run_scenario "$name"; then passed=$((passed + 1)); fi
  sed -n 's/^TIMING /         /p' "$CLOUD/logs/$name.log"
done
[ -z "$json" ] || results_as_json "${selected[@]}" > "$json"
