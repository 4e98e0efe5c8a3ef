#!/bin/sh
# Runs every lint and test suite for `make test-all`, and ends with a table of their results.
#
# It resumes: a suite that has passed on this commit is skipped, unless the tree has changes.
# Delete target/test-all to run everything again.
set -eu
cd "$(dirname "$0")/../.."
. tests/support/lib.sh

export TEST_RECORDS="$PWD/target/test-all"
mkdir -p "$TEST_RECORDS"
commit=$(clean_commit)
all=$(sh tests/support/groups.sh lints tests)

earlier=' '
for suite in $all; do
    if [ -n "$commit" ] && [ "$(cat "$TEST_RECORDS/$suite.passed" 2>/dev/null)" = "$commit" ]; then
        earlier="$earlier$suite "
    else
        rm -f "$TEST_RECORDS/$suite" "$TEST_RECORDS/$suite.passed"
    fi
done

has_passed_earlier() { case $earlier in *" $1 "*) ;; *) return 1 ;; esac }

# run_group GROUP RUNNER...: runs the suites of the group that have not passed yet.
run_group() {
    pending=$(for suite in $(sh tests/support/groups.sh "$1"); do has_passed_earlier "$suite" || echo "$suite"; done)
    shift
    # shellcheck disable=SC2086  # a list of words
    [ -z "$pending" ] || "$@" $pending || :
}

print_table() {
    printf '\n=== All suites\n'
    for suite in $all; do
        note=''
        ! has_passed_earlier "$suite" || note='  (earlier run)'
        sed "1s/\$/$note/" "$TEST_RECORDS/$suite" 2>/dev/null || echo "FAIL  $suite did not run"
    done
}

run='sh tests/support/run.sh'
# shellcheck disable=SC2086  # the runner is a list of words
{
    run_group lints $run
    run_group server $run
    run_group ci-concurrent $run --jobs 3
    run_group extended-concurrent sh tests/support/with-brokers.sh $run --jobs 3
    run_group extended-exclusive $run
    # Fault tests keep the history of a failed run on a real disk.
    run_group faults env TMPDIR="${TMPDIR:-/tmp}" $run
}

table=$(print_table)
echo "$table"
count() { echo "$table" | grep -c "^$1" || :; }
echo "suites: $(count PASS) passed, $(count FAIL) failed, $(count SKIP) skipped"
[ "$(count FAIL)" = 0 ]
