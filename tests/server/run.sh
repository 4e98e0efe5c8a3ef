#!/bin/sh
# Runs the Rust tests of the workspace. `slow` selects those named slow_*, `quick` all others.
#
#   sh tests/server/run.sh quick|slow [FILTER...] [--exact] [--skip FILTER] [--nocapture]
set -eu
cd "$(dirname "$0")/../.."
. tests/support/lib.sh

speed=${1:-}
case $speed in
quick) by_name='-v -E (^|::)slow_' ;;
slow) by_name='-E (^|::)slow_' ;;
*) fail "usage: $0 quick|slow [FILTER...]" ;;
esac
shift
for argument; do
    case $argument in
    --nocapture | --no-capture) export RUST_TEST_NOCAPTURE=1 ;;
    --exact | --skip | --skip=*) ;;
    -*) fail "$argument is not supported; use --exact, --skip or --nocapture, or set RUST_TEST_THREADS" ;;
    esac
done

# Prints a pattern for each test that begins with the given function of harness.rs.
tests_using() { grep -rh -B 1 --include '*.rs' "^    $1(" tests/server | sed -n 's/^fn \([a-z0-9_]*\)().*/::\1$/p'; }

status=0
cargo_test() {
    { cargo test --locked --workspace --no-fail-fast "$@" || echo $? >"$work/status"; } | tee "$work/output"
    [ ! -s "$work/status" ] || status=$(cat "$work/status")
    awk '/^test result: / { print $4, $6 }' "$work/output" >>"${TEST_COUNTS_FILE:-/dev/null}"
}

# run_tests THREADS NAMES
run_tests() {
    # shellcheck disable=SC2086  # a list of words
    [ -z "$2" ] || cargo_test --tests -- --test-threads "$1" --exact $2
}

# shellcheck disable=SC2317  # wait_until calls it
has_no_temporary_files() { [ -z "$(ls -A "$TMPDIR")" ]; }

make_work_dir
export TMPDIR="$work/tmp" TEST_TIMES_FILE="$work/times"
mkdir -m 1777 "$TMPDIR"
: >"$TEST_TIMES_FILE"
# The suite `soak` runs the property and fuzz tests with new seeds.
export PROPTEST_RNG_SEED="${PROPTEST_RNG_SEED:-1}"
# Some tests open thousands of connections.
prlimit --pid $$ --nofile="$(prlimit --nofile --raw --noheadings --output HARD)"

# With --workspace, this also builds target/debug/dedup, which the black-box tests run.
cargo test --locked --workspace --no-run
cargo test --locked --workspace --tests --quiet -- --list "$@" >"$work/list"
# shellcheck disable=SC2086  # a list of words
sed -n 's/: test$//p' "$work/list" | grep $by_name >"$work/selected" ||
    fail "no $speed test matches '$*'; the suite rust-slow runs the tests named slow_…, and the suite rust all others"
tests_using timed >"$work/timed"
tests_using alone >"$work/alone"

[ "$speed" = slow ] || [ $# -gt 0 ] || cargo_test --doc
# This is an upper limit. support/pacing.rs starts each test when the machine has time for it.
run_tests "${RUST_TEST_THREADS:-8}" "$(grep -v -f "$work/timed" -f "$work/alone" "$work/selected")"
run_tests 4 "$(grep -f "$work/timed" "$work/selected")"
run_tests 1 "$(grep -f "$work/alone" "$work/selected")"

times=target/test-times/$speed.txt
mkdir -p target/test-times
sort -rn "$TEST_TIMES_FILE" >"$times"
echo "Slowest tests (all are in $times):"
sed -n 1,10p "$times"
# The shared servers stop only after their test program has exited.
wait_until 60 has_no_temporary_files || fail "the tests left these files in $TMPDIR: $(ls -A "$TMPDIR")"
exit "$status"
