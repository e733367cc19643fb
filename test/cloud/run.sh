#!/usr/bin/env bash
# Builds a real OpenStack cloud on this machine and runs scenarios in it. See README.md.
set -uo pipefail
umask 022
. "$(dirname "${BASH_SOURCE[0]}")/lib/all.sh"

SHORT=(rebuild-poisons-cache nodes-stopped shelved-copy-is-used whole-base-file lazy-boot-kill-all seeder-can-only-read)
BUILD_LIMIT_SECONDS=2400
SCENARIO_LIMIT_SECONDS=1200
TIMINGS_LIMIT_SECONDS=4800

usage() {
  cat <<TEXT
Usage: npm run test:cloud -- [OPTION...] [SCENARIO...]

Builds an OpenStack cloud from Debian's packages, installs the Quarry of this checkout, runs scenarios, and stops the
cloud. Needs root on Debian 12. Without names, all scenarios run. A name can be a pattern: 'unshelve-*'.

  --short     run the scenarios of CI:
              ${SHORT[*]}
  --timings[=MIB,...]
              compare shelves and unshelves with those of Nova alone. MIB: what the guest has changed (128,2048)
              The rows "prepared" show the first unshelve of a host, and "lacking" one without the base image.
              QUARRY_TIMING_WAYS='prepared again whole at-once' has a later one, one without FUSE, and one right after its shelve
  --replica-timings[=MIB,...]
              measure a host's first unshelve where the weigher finds its copy. It implies --xfs
  --volume-timings
              measure the unshelve of an instance that boots from a volume
  --boot-timings[=PART,...]
              measure new instances of a Debian image, with and without base files. Parts: $ALL_BOOT_PARTS
  --json FILE write the measured times to this file, in seconds
  --kolla HOST
              the compute host that runs Nova and Quarry in containers: c1, c2 or none.
              Default: c2, or none for timings and --bare
  --xfs       put the instances and the cache of each compute host on one XFS, in a loop file. It implies --kolla none
  --bare      only start a cloud without Quarry, to try an installation by hand
  --keep      leave the cloud running at the end
  --reuse     use the running cloud, upgrade its Quarry, and leave it running
  --stop      stop the running cloud
  --on HOST [COMMAND...]
              run a command or a shell on a host of the running cloud: ${HOSTS[*]}
  --list      list the scenarios
  --check     only check that this machine can run the cloud

QUARRY_CLOUD_DIR    directory for all files and logs ($CLOUD)
QUARRY_CLOUD_SUITE  Debian's release in the cloud: trixie (13, Nova 31) or bookworm (12, Nova 26; default: --kolla none)
QUARRY_CLOUD_NAME   name of the cgroup, and prefix of the network namespaces ($NAME)
TEXT
}

refuse() { echo "$*" >&2; exit 2; }

select_scenarios() {
  local name is_known=false
  for name in "${SCENARIOS[@]}"; do
    # shellcheck disable=SC2053 # the argument is a pattern
    if [[ $name == $1 ]]; then selected+=("$name") is_known=true; fi
  done
  $is_known || refuse "There is no scenario \"$1\". Use --list to see the names."
}

select_boot_parts() {
  local part
  for part in ${1//,/ }; do
    [[ " $ALL_BOOT_PARTS " == *" $part "* ]] || refuse "There is no part \"$part\". Use --help to see the parts."
  done
  export BOOT_PARTS=${1//,/ }
}

check_machine() {
  local reason
  reason=$(missing_requirement)
  [ -z "$reason" ] || refuse "This machine cannot run the test cloud: $reason."
}

# step NAME LIMIT_SECONDS FUNCTION...: runs a function in its own cgroup, and prints one line with the result.
# The function runs in the background, because bash delays its traps until a foreground command has ended.
step() {
  local name=$1 limit=$2 log=$CLOUD/logs/$1.log start=$SECONDS status=0 result
  mkdir -p "$CGROUP/step"
  timeout --foreground "$limit" "$HERE/lib/step.sh" "${@:3}" > "$log" 2>&1 < /dev/null {lock}>&- &
  wait $! || status=$?
  end_cgroup step
  case $status in
    0) result=ok ;;
    "$MISSED") result=MISSED ;;
    124) result=TIMEOUT ;;
    *) result=FAILED ;;
  esac
  printf '%-8s %-36s %4d s\n' "$result" "$name" $((SECONDS - start))
  if [ "$status" != 0 ]; then
    { tail -n 40 "$log"; recent_errors "$((SECONDS - start))"; } | cut -c1-300 | sed 's/^/         /'
  fi
  return "$status"
}

# A scenario that did not run counts as failed.
finish() {
  local status=$?
  trap '' INT TERM HUP PIPE
  disown -a # Otherwise bash reports the killed step.
  end_cgroup step || status=1
  if $keeps; then
    echo "The cloud is still running. Stop it with: npm run test:cloud -- --stop"
  else
    stop_cloud || status=1
  fi
  [ "$passed" = "${#selected[@]}" ] || { echo "The logs are in $CLOUD/logs."; status=$((status ? status : 1)); }
  printf '\n%s passed, %s failed\n' "$passed" $((${#selected[@]} - passed))
  exit "$status"
}

selected=() passed=0 keeps=false reuses=false stops=false is_bare=false instances=plain kolla='' json=''
while [ $# -gt 0 ]; do
  case $1 in
    -h | --help) usage; exit ;;
    --list) printf '%s\n' "${SCENARIOS[@]}"; exit ;;
    --check) check_machine; exit ;;
    --on)
      [ -n "$(init_of "${2:-}")" ] || refuse "The host \"${2:-}\" is not running. Start the cloud with --keep."
      [ $# -gt 2 ] || set -- "$@" bash
      on "${@:2}"
      exit ;;
    --short) selected+=("${SHORT[@]}") ;;
    --timings) selected+=(timings) ;;
    --replica-timings) selected+=(replica-timings) instances=xfs ;;
    --timings=* | --replica-timings=*)
      export TIMING_SIZES=${1#*=}
      [[ $TIMING_SIZES =~ ^[0-9]+(,[0-9]+)*$ ]] || refuse "--timings takes sizes in MiB, such as 128,2048."
      if [[ $1 == --copy* ]]; then selected+=(replica-timings) instances=xfs; else selected+=(timings); fi ;;
    --volume-timings) selected+=(volume-timings) ;;
    --boot-timings) selected+=(boot-timings) ;;
    --boot-timings=*) selected+=(boot-timings); select_boot_parts "${1#*=}" ;;
    --kolla)
      [[ ${2:-} =~ ^(c1|c2|none)$ ]] || refuse "--kolla needs c1, c2 or none."
      kolla=$2
      shift ;;
    --json)
      json=${2:-}
      echo '{}' > "$json" || refuse "--json needs a file that can be written."
      shift ;;
    --xfs) instances=xfs ;;
    --bare) is_bare=true keeps=true kolla=${kolla:-none} ;;
    --keep) keeps=true ;;
    --reuse) reuses=true keeps=true ;;
    --stop) stops=true ;;
    -*) refuse "There is no option $1. Use --help to see the options." ;;
    *) select_scenarios "$1" ;;
  esac
  shift
done
if $is_bare; then
  if $reuses || [ ${#selected[@]} -gt 0 ]; then refuse "--bare starts a new cloud, and runs no scenario."; fi
elif [ ${#selected[@]} = 0 ]; then
  selected=("${SCENARIOS[@]}")
fi
[ $instances = plain ] || [ "${kolla:=none}" = none ] || refuse "--xfs needs --kolla none."
# The crun of Debian 12 needs a higher limit on locked memory than many machines allow.
[ "$SUITE" != bookworm ] || $reuses || kolla=${kolla:-none}

check_machine
mkdir -p "$CLOUD/logs" "$CLOUD/shared" || exit 2
exec {lock}> "$CLOUD/lock"
flock --nonblock "$lock" || refuse "Another run uses $CLOUD. Wait for it, or stop it."
if $stops; then stop_cloud; exit; fi

if $reuses; then
  is_cloud_running || refuse "No cloud is running in $CLOUD. Start one with --keep."
  [ $instances = plain ] || [ -e "$CLOUD/c1.xfs" ] || refuse "The running cloud has no XFS. Stop it with --stop."
  [ -z "$kolla" ] || is_kolla "$kolla" || refuse "The running cloud has another layout. Stop it with --stop."
else
  ! is_populated . || refuse "The cloud \"$NAME\" is running. Use it with --reuse, or stop it with --stop."
  tools=(debootstrap jq iproute2 binutils podman crun)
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

echo "The cloud is in $CLOUD. Its first build takes 5 to 15 minutes."
step build "$BUILD_LIMIT_SECONDS" build_files || exit 1
[[ ${selected[*]} != *boot-timings* ]] || step build-debian "$BUILD_LIMIT_SECONDS" build_debian || exit 1
$reuses || step start-openstack "$SCENARIO_LIMIT_SECONDS" start_cloud $instances || exit 1
if $is_bare; then exit 0; fi
step install-quarry "$SCENARIO_LIMIT_SECONDS" install_quarry || exit 1
for name in "${selected[@]}"; do
  limit=$SCENARIO_LIMIT_SECONDS
  [[ $name != *timings ]] || limit=$TIMINGS_LIMIT_SECONDS
  if step "$name" "$limit" run_scenario "$name"; then passed=$((passed + 1)); fi
  sed -n 's/^TIMING /         /p' "$CLOUD/logs/$name.log"
done
[ -z "$json" ] || results_as_json "${selected[@]}" > "$json"
