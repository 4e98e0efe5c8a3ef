#!/bin/sh
# Runs the Rust tests of the workspace. `slow` selects those named slow_*, `quick` all others.
#
#   sh tests/suite/run.sh quick|slow [TEST HARNESS ARGUMENT...]
set -eu
cd "$(dirname "$0")/../.."
. tests/support/lib.sh

case ${1:-} in
quick) selection='-- --skip slow_' by_name='-v ^slow_' ;;
slow) selection='--tests -- slow_' by_name='^slow_' ;;
*) fail "usage: $0 quick|slow [ARGUMENT...]" ;;
esac
shift

# Prints the names of the selected tests that begin with the given function of harness.rs.
tests_using() {
    # shellcheck disable=SC2086  # a list of words
    grep -rh -B 1 --include '*.rs' "^    $1(" tests/suite | sed -n 's/^fn \([a-z0-9_]*\)().*/\1/p' | grep $by_name
}

# With --workspace, this also builds target/debug/dedup, which the black-box tests run.
status=0
cargo_test() { cargo test --locked --workspace --no-fail-fast "$@" || status=$?; }

# shellcheck disable=SC2317  # wait_until calls it
has_no_temporary_files() { [ -z "$(ls -A "$TMPDIR")" ]; }

make_work_dir
export TMPDIR="$work/tmp" TEST_TIMES_FILE="$work/times"
mkdir -m 1777 "$TMPDIR"
: >"$TEST_TIMES_FILE"
# The tests often wait for servers, so two cores can run more than two at a time.
export RUST_TEST_THREADS="${RUST_TEST_THREADS:-6}"
# `make soak` runs the property and fuzz tests with new seeds.
export PROPTEST_RNG_SEED="${PROPTEST_RNG_SEED:-1}"
# Some tests open thousands of connections.
prlimit --pid $$ --nofile="$(prlimit --nofile --raw --noheadings --output HARD)"

# shellcheck disable=SC2046,SC2086  # lists of words
if [ $# -gt 0 ]; then
    cargo_test $selection "$@"
else
    timed=$(tests_using timed)
    alone=$(tests_using alone)
    cargo_test $selection $(printf -- '--skip %s ' $timed $alone)
    cargo_test --test suite -- --test-threads 4 $timed
    cargo_test --test suite -- --test-threads 1 $alone
fi

echo 'Slowest tests:'
sort -rn "$TEST_TIMES_FILE" | sed -n 1,10p
# The shared servers stop only after their test program has exited.
wait_until 60 has_no_temporary_files || fail "the tests left these files in $TMPDIR: $(ls -A "$TMPDIR")"
exit "$status"
