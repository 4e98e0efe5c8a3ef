#!/bin/sh
# Runs test suites one after another and prints a summary. Exits with 1 if any suite failed.
#
#   sh tests/support/run.sh SUITE... [-- ARGUMENT...]
#
# In place of a suite, A,B+C,D runs A and then B, while C and then D run in the background.
# The arguments are passed to each suite. TEST_DEADLINE_SECONDS overrides the deadlines below.
set -eu
cd "$(dirname "$0")/../.."
. tests/support/lib.sh

# Sets the deadline (minutes) and command of a suite. Deadlines allow for a first build and downloads.
look_up() {
    case $1 in
    rust) minutes=45 command='sh tests/suite/run.sh quick' ;;
    rust-slow) minutes=60 command='sh tests/suite/run.sh slow' ;;
    model) minutes=60 command='sh tests/model/run.sh' ;;
    operator) minutes=90 command='sh tests/operator/run.sh' ;;
    openapi) minutes=10 command='sh tests/openapi/run.sh' ;;
    clients) minutes=30 command='sh tests/clients/run.sh' ;;
    differential) minutes=30 command='sh tests/clients/differential/run.sh' ;;
    typescript) minutes=30 command='sh tests/clients/typescript/run.sh' ;;
    go) minutes=30 command='sh tests/clients/go/run.sh' ;;
    recipes) minutes=30 command='sh tests/recipes/run.sh' ;;
    python-speed) minutes=20 command='sh tests/clients/speed/run.sh python' ;;
    typescript-speed) minutes=20 command='sh tests/clients/speed/run.sh typescript' ;;
    console) minutes=15 command='sh tests/console/run.sh' ;;
    monitoring) minutes=60 command='sh tests/monitoring/run.sh' ;;
    brokers) minutes=15 command='sh tests/brokers/run.sh smoke' ;;
    jvm) minutes=60 command='sh tests/jvm/run.sh' ;;
    dist) minutes=40 command='sh tests/packaging/dist.sh' ;;
    install) minutes=30 command='sh tests/packaging/install.sh' ;;
    compose) minutes=10 command='sh tests/packaging/compose.sh' ;;
    charts) minutes=10 command='sh tests/packaging/charts.sh' ;;
    kubernetes) minutes=15 command='sh tests/packaging/kubernetes.sh' ;;
    rustfmt) minutes=5 command='cargo fmt --all --check' ;;
    clippy) minutes=30 command='cargo clippy --locked --workspace --all-targets -- -D warnings' ;;
    java) minutes=15 command='sh tests/lint/java.sh' ;;
    scripts) minutes=10 command='sh tests/lint/scripts.sh' ;;
    deny) minutes=10 command='sh tests/lint/deny.sh' ;;
    doc) minutes=30 command='env RUSTDOCFLAGS=-Dwarnings cargo doc --locked --workspace --no-deps' ;;
    brokers-full) minutes=150 command='sh tests/brokers/run.sh all' ;;
    brokers-speed) minutes=40 command='sh tests/brokers/run.sh speed' ;;
    pooler) minutes=45 command='sh tests/pooler/run.sh' ;;
    postgres18) minutes=30 command='sh tests/suite/matrix.sh --quick 18' ;;
    matrix) minutes=180 command='sh tests/suite/matrix.sh' ;;
    schemathesis) minutes=60 command='sh tests/openapi/schemathesis.sh' ;;
    image) minutes=30 command='sh tests/packaging/image.sh' ;;
    dashboards) minutes=10 command='sh infra/grafana/check/schema.sh' ;;
    chaos) minutes=120 command=${DEDUP_CHAOS_BIN:-target/debug/dedup-chaos} ;;
    soak) minutes=1440 command='sh tests/suite/soak.sh' ;;
    *) echo "unknown suite '$1'; the suites are listed in $0" >&2 && exit 2 ;;
    esac
}

session_pids() { ps -s "$session" -o pid=,stat= | awk '$2 !~ /^Z/ { print $1 }'; }
session_is_empty() { [ -z "$(session_pids)" ]; }

# Stops the current suite's remaining processes. SIGTERM goes only to its process group, because the
# testbed's watchdogs, which have their own groups, need time to stop servers and delete their data.
stop_session() {
    [ -n "$session" ] || return 0
    kill -s TERM -- "-$session" 2>/dev/null || :
    wait_until 20 session_is_empty || session_pids | xargs -r kill -s KILL 2>/dev/null || :
    session=''
}

run_suite() {
    look_up "$suite"
    deadline=${TEST_DEADLINE_SECONDS:-$((minutes * 60))}
    echo "=== $suite"
    : >"$TEST_SKIPS_FILE"
    began=$(date +%s)
    # A new session identifies the suite's processes and detaches them from the terminal.
    # --pdeathsig stops the suite even if this runner is killed with SIGKILL.
    # Linux shares the CPU between sessions first, so the new one needs this runner's nice value too.
    # shellcheck disable=SC2086  # the command is a list of words
    setsid setpriv --pdeathsig TERM timeout --kill-after 30 "$deadline" \
        sh -c 'nice 2>/dev/null >/proc/self/autogroup; exec "$@"' sh \
        env --default-signal $command "$@" </dev/null &
    session=$!
    status=0
    [ -n "$interrupted" ] || wait "$session" || status=$?
    seconds=$(($(date +%s) - began))
    stop_session

    if [ -n "$interrupted" ]; then
        record FAIL interrupted
    elif [ "$status" = 0 ]; then
        record PASS
    elif [ "$status" = "$SKIP_STATUS" ] && [ -s "$TEST_SKIPS_FILE" ]; then
        record SKIP
    elif [ "$seconds" -ge "$deadline" ]; then
        record FAIL 'deadline exceeded'
    else
        record FAIL "exit code $status"
    fi
}

run_in_order() {
    for suite in $(names "$list"); do
        [ -n "$interrupted" ] || run_suite "$@"
    done
}

# Runs the suites after the + in a second runner, and prints their output once both lists have ended.
run_side_by_side() {
    background=${list#*+} list=${list%+*}
    setpriv --pdeathsig TERM sh tests/support/run.sh "$background" -- "$@" >"$background_log" 2>&1 &
    runner=$!
    run_in_order "$@"
    [ -n "$interrupted" ] || wait "$runner" || :
    [ -z "$interrupted" ] || { kill "$runner" && wait "$runner"; } 2>/dev/null || :
    sed '/^=== Summary$/,$d' "$background_log"
    if ! sed '1,/^=== Summary$/d' "$background_log" | sed '$d' | grep . >>"$summary"; then
        suite=$background seconds=0
        record FAIL 'the background runner ended without a summary'
    fi
}

names() { echo "$1" | tr ',+' '  '; }

# record RESULT [DETAIL]: adds the current suite and its skips to the summary.
# It also prints the result at once, because a run that is killed never reaches the summary.
record() {
    printf '%s  %-14s %5d s%s\n' "$1" "$suite" "$seconds" "${2:+  $2}" | tee -a "$summary"
    awk 'NF { print "      skipped: " $0 }' "$TEST_SKIPS_FILE" >>"$summary"
}

count() { grep -c "^$1" "$summary" || :; }

lists=''
while [ $# -gt 0 ]; do
    list=$1
    shift
    [ "$list" != -- ] || break
    for suite in $(names "$list"); do look_up "$suite"; done
    lists="$lists $list"
done
[ -n "$lists" ] || { echo "usage: $0 SUITE... [-- ARGUMENT...]" >&2 && exit 2; }

# The tests create hundreds of databases, which is faster in memory. They kill processes, never the
# machine, so no result depends on a disk.
scratch=''
if [ -z "${TMPDIR:-}" ] &&
    [ "$(df --block-size=G --output=avail /dev/shm 2>/dev/null | tr -dc 0-9)" -ge 7 ] 2>/dev/null &&
    ! grep -q ' /dev/shm .*noexec' /proc/mounts; then
    # The name is short because the paths of Unix sockets are limited.
    scratch=$(mktemp -d /dev/shm/XXXX)
    chmod 1777 "$scratch"
    export TMPDIR="$scratch"
fi

summary=$(mktemp)
background_log=$(mktemp)
TEST_SKIPS_FILE=$(mktemp)
export TEST_SKIPS_FILE
session='' interrupted=''
trap 'stop_session; rm -rf "$summary" "$background_log" "$TEST_SKIPS_FILE" "$scratch"' EXIT
trap 'interrupted=129' HUP
trap 'interrupted=130' INT
trap 'interrupted=143' TERM

for list in $lists; do
    [ -z "$interrupted" ] || break
    case $list in
    *+*) run_side_by_side "$@" ;;
    *) run_in_order "$@" ;;
    esac
done

printf '\n=== Summary\n'
cat "$summary"
echo "$(count PASS) passed, $(count FAIL) failed, $(count ' *skipped:') skipped"
[ -z "$interrupted" ] || exit "$interrupted"
[ "$(count FAIL)" = 0 ]
