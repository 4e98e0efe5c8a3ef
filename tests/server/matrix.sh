#!/bin/sh
# Runs the storage, SQL, cold tier and failover tests on newer versions of Postgres than Debian's.
#
#   sh tests/server/matrix.sh VERSION...        (16, 17 or 18)
set -eu
cd "$(dirname "$0")/../.."
. tests/support/lib.sh

[ $# -gt 0 ] || fail "usage: $0 VERSION..."
filters='sql_callers:: homes::safeguards:: homes::providers:: claims::stored_rows:: claims::races:: claims::windows::
    claims::leases:: admin::stats:: incidents:: cold:: janitor:: maintenance::import maintenance::export::
    maintenance::damaged_exports:: maintenance::streams:: homes::routing:: homes::tls:: claims::key_identity::
    claims::crashes:: claims::unknown_outcomes:: admin::open_claims:: claims::direct_statements:: claims::texts::'

# Copy the executables, so that a build during this long run does not change them.
make_work_dir
cp "$DEDUP_BIN" "$work/dedup"
DEDUP_BIN=$work/dedup
cargo test --locked --workspace --test suite --no-run --message-format json-render-diagnostics >"$work/build.json"
cp "$(sed -n '/#dedup-tests@.*"name":"suite"/s/.*"executable":"\([^"]*\)".*/\1/p' "$work/build.json")" "$work/suite"

printf '\nPostgres | result | time\n' >"$work/table"
failed=0
for major; do
    case $major in
    16) version=16.14 ;;
    17) version=17.10 ;;
    18) version=18.6 ;;
    *) fail "unknown Postgres version '$major'; use 16, 17 or 18" ;;
    esac
    if ! installed=$(conda_install "postgres-$major" "postgresql=$version"); then
        skip "Postgres $major could not be installed"
        continue
    fi
    # The postgres user may not have access to the checkout.
    cp -r "$(dirname "$installed")" "$work/$major"
    bin=$work/$major/bin
    log=$work/$major.log
    began=$(date +%s)
    # shellcheck disable=SC2086  # a list of words
    (cd tests && DEDUP_POSTGRES_BIN=$bin "$work/suite" --test-threads 3 $filters) 2>&1 |
        tee "$log" | grep -E '^test .*FAILED|^test result' || :
    result=$(sed -n 's/^test result: [A-Za-z]*\. \([0-9]* passed\); \([0-9]* failed\);.*/\1, \2/p' "$log")
    case $result in *' 0 failed') ;; *) failed=1 && sed -n '/^failures:/,$p' "$log" ;; esac
    echo "$major | ${result:-did not run} | $(($(date +%s) - began)) s" >>"$work/table"
done
cat "$work/table"
exit "$failed"
