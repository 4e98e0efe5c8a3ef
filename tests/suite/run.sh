#!/bin/sh
# Runs the Rust tests of the workspace. `slow` selects those named slow_*, `quick` all others.
#
#   sh tests/suite/run.sh quick|slow [TEST HARNESS ARGUMENT...]
set -eu
cd "$(dirname "$0")/../.."
. tests/support/lib.sh

case ${1:-} in
quick)
    shift && set -- --skip slow_ "$@"
    # These tests mostly wait for servers, so two cores can run four at a time.
    export RUST_TEST_THREADS="${RUST_TEST_THREADS:-4}"
    ;;
slow)
    shift && set -- slow_ "$@"
    export RUST_TEST_THREADS="${RUST_TEST_THREADS:-3}"
    ;;
*) fail "usage: $0 quick|slow [ARGUMENT...]" ;;
esac

# `make soak` runs the property and fuzz tests with new seeds.
export PROPTEST_RNG_SEED="${PROPTEST_RNG_SEED:-1}"

# With --workspace, this also builds target/debug/dedup, which the black-box tests run.
cargo test --locked --workspace --no-fail-fast -- "$@"
