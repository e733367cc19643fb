#!/bin/sh
# The `quarry` command that npm installs. It is a shell script because Node 20 cannot replace itself with Node 26, and a
# parent process would show a join token in its arguments and leave a daemon running when it is killed.
set -eu
root=$(dirname "$(readlink -f "$0")")/../..
node=$(node "$root/tools/npm/print-node.mjs")
script=quarry.mjs

case ${1-} in
demo | simulate | storm)
  script=lib/$1.js
  shift
  ;;
-h | --help | '')
  "$node" "$root/dist/$script" --help
  exec cat <<'HELP'

Load harness:
  demo      Shelve and unshelve on this machine, and show what Quarry saves
  simulate  Predict a mass unshelve in your cloud
  storm     Run a load test with real daemons (requires root)
HELP
  ;;
esac
exec "$node" --disable-warning=ExperimentalWarning "$root/dist/$script" "$@"
