#!/bin/sh
# Runs random faults, then the model and operator tests, the JVM, client and recipe tests, the fuzz tests, the races and
# the cold tier simulations at full size. Takes hours.
#
#   sh tests/server/soak.sh [DEDUP-CHAOS OPTION...]        (default: --minutes 60)
set -eu
cd "$(dirname "$0")/../.."
. tests/support/lib.sh

[ $# -gt 0 ] || set -- --minutes 60
"${DEDUP_CHAOS_BIN:-target/debug/dedup-chaos}" "$@"

seed=$(date +%s)
sh tests/faults/model/run.sh --seconds 600 --seed "$seed"
sh tests/faults/operator/run.sh --seconds 3600 --seed "$seed"
sh tests/clients/jvm/run.sh shop --kills 50
export DEDUP_TEST_LEAK_KEYS=100000
DEDUP_TEST_SINGLE_PERCENT=100 sh tests/clients/typescript/run.sh
sh tests/clients/python/run.sh
sh tests/clients/go/run.sh
sh tests/clients/recipes/run.sh --kills 100
echo "seed of the fuzz and property tests: $seed"
export DEDUP_TEST_SECONDS=43200 DEDUP_FUZZ_SEED="$seed" PROPTEST_RNG_SEED="$seed"
cargo test --locked --workspace --lib
DEDUP_FUZZ_REQUESTS=50000 DEDUP_SERIES_KEYS=1000000 \
    cargo test --locked --workspace --test suite -- --nocapture fuzz:: slow_callers_cannot_create_series
DEDUP_REPEAT=100 cargo test --locked --workspace --test suite -- slow_p1_case_g1
DEDUP_REPEAT=5 cargo test --locked --workspace --test suite -- slow_the_ledger slow_what_is_forgotten \
    slow_p1_rotation_under_load
DEDUP_BULK=5 cargo test --locked --workspace --test suite -- janitor::table_growth::
DEDUP_FUZZ_CONFIGS=300000 cargo test --locked --workspace --test fuzz
DEDUP_DAYS=365 DEDUP_KEYS_A_DAY=20000 DEDUP_KILLS=300 \
    cargo test --locked --workspace --test suite -- --nocapture cold::simulated_month cold::archived_verdicts \
        janitor::crashes::p3 janitor::crashes::slow_p3
