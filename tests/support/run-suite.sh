#!/bin/sh
# Runs one suite for run.sh, stops its remaining processes, and writes its result to DIRECTORY/SUITE.
#
#   sh tests/support/run-suite.sh DIRECTORY JOBS SUITE [ARGUMENT...]
set -eu
. tests/support/lib.sh
. tests/support/suites.sh

results=$1 jobs=$2 suite=$3
shift 3
result=$results/$suite
look_up "$suite"
deadline=${TEST_DEADLINE_SECONDS:-$((minutes * 60))}
export TEST_SKIPS_FILE="$result.skips" TEST_COUNTS_FILE="$result.counts"
: >"$TEST_SKIPS_FILE"
# test-all.sh names a directory that keeps the results. A suite's own runs of other suites do not count.
records=${TEST_RECORDS:-}
unset TEST_RECORDS
[ -z "$records" ] || commit=$(clean_commit)

session_pids() { ps -s "$session" -o pid=,stat= | awk '$2 !~ /^Z/ { print $1 }'; }
session_is_empty() { [ -z "$(session_pids)" ]; }

# Stops the suite's remaining processes. SIGTERM goes only to its process group, because the
# testbed's watchdogs, which have their own groups, need time to stop servers and delete their data.
stop_session() {
    kill -s TERM -- "-$session" 2>/dev/null || :
    wait_until 20 session_is_empty || session_pids | xargs -r kill -s KILL 2>/dev/null || :
}

interrupted=''
trap 'interrupted=yes' HUP INT TERM
# After an interrupt, run.sh waits for this lock before it deletes the temporary files.
exec 8<"$results" 3>&1
flock --shared 8
[ "$jobs" = 1 ] || exec >"$result.log" 2>&1
echo "=== $suite"

began=$(date +%s)
# A new session identifies the suite's processes and detaches them from the terminal.
# --pdeathsig stops the suite even if this runner is killed with SIGKILL.
# Linux shares the CPU between sessions first, so the new one needs this runner's nice value too.
# shellcheck disable=SC2086  # the command is a list of words
setsid setpriv --pdeathsig TERM timeout --kill-after 30 "$deadline" \
    sh -c 'nice 2>/dev/null >/proc/self/autogroup; exec "$@"' sh \
    env --default-signal $command "$@" </dev/null 3>&- 8<&- &
session=$!
status=0
[ -n "$interrupted" ] || wait "$session" || status=$?
seconds=$(($(date +%s) - began))
stop_session

if [ -n "$interrupted" ]; then
    verdict=FAIL detail='  interrupted'
elif [ "$status" = 0 ]; then
    verdict=PASS detail=''
elif [ "$status" = "$SKIP_STATUS" ] && [ -s "$TEST_SKIPS_FILE" ]; then
    verdict=SKIP detail=''
elif [ "$seconds" -ge "$deadline" ]; then
    verdict=FAIL detail='  deadline exceeded'
else
    verdict=FAIL detail="  exit code $status"
fi

# The CPU time omits processes that outlived their parent.
times >"$result.times"
cpu_seconds=$(awk -F '[ms ]+' 'NR == 2 { printf "%d", ($1 + $3) * 60 + $2 + $4 }' "$result.times")
# Print the result at once, because a run that is killed never reaches the summary.
printf '%s  %-18s %5d s  %5d s CPU%s\n' "$verdict" "$suite" "$seconds" "$cpu_seconds" "$detail" | tee "$result"
awk 'NF { print "      skipped: " $0 }' "$TEST_SKIPS_FILE" >>"$result"
if [ -n "$records" ]; then
    cp "$result" "$records"
    if [ "$verdict" = PASS ] && [ ! -s "$TEST_SKIPS_FILE" ] && [ "$(clean_commit)" = "$commit" ]; then
        echo "$commit" >"$records/$suite.passed"
    fi
fi
[ "$jobs" = 1 ] || flock "$results/output.lock" cat "$result.log" >&3
