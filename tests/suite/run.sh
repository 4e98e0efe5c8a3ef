#!/bin/sh
# Runs the Rust tests of the workspace. `slow` selects those named slow_*, `quick` all others.
#
#   sh tests/suite/run.sh quick|slow [TEST HARNESS ARGUMENT...]
set -eu
cd "$(dirname "$0")/../.."
. tests/support/lib.sh

case ${1:-} in
quick) shift && set -- --skip slow_ "$@" ;;
slow) shift && set -- slow_ "$@" ;;
*) fail "usage: $0 quick|slow [ARGUMENT...]" ;;
esac

# The black-box tests run target/debug/dedup, which `cargo test` alone does not update.
cargo build --locked --workspace
cargo test --locked --workspace --no-fail-fast -- "$@"
