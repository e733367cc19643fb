#!/usr/bin/env bash
# step.sh FUNCTION [ARGUMENT...]: runs one step of run.sh. The step stops at the first command that fails.
# pipefail is off because "grep -q" and "head" close their input early.
set -Eeu
shopt -s inherit_errexit
. "$(dirname "${BASH_SOURCE[0]}")/all.sh"
trap 'echo "exit code $? in: ${FUNCNAME[*]:-} (${BASH_SOURCE[0]#"$HERE"/}:$LINENO)" >&2' ERR
echo $$ > "$CGROUP/step/cgroup.procs"
"$@"
