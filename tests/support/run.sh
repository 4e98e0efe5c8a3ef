#!/bin/sh
# Runs test suites and prints the result and time of each. Exits with 1 if any suite failed.
#
#   sh tests/support/run.sh [--jobs N] SUITE... [-- ARGUMENT...]
#
# Suites start in the given order, N at a time (default: 1). The arguments are passed to each suite.
# suites.sh lists the suites, and TEST_DEADLINE_SECONDS overrides its deadlines.
set -eu
cd "$(dirname "$0")/../.."
. tests/support/suites.sh

jobs=1 suites=''
[ "${1:-}" != --jobs ] || { jobs=$2 && shift 2; }
while [ $# -gt 0 ]; do
    suite=$1
    shift
    [ "$suite" != -- ] || break
    look_up "$suite"
    suites="$suites $suite"
done
[ -n "$suites" ] || { echo "usage: $0 [--jobs N] SUITE... [-- ARGUMENT...]" >&2 && exit 2; }

# The tests create hundreds of databases, which is faster in memory. They kill processes, never the
# machine, so no result depends on a disk.
temporary_root() {
    needed_gib=$((2 + jobs))
    if [ "$(df --block-size=G --output=avail /dev/shm | tr -dc 0-9)" -gt "$needed_gib" ] &&
        ! grep -q ' /dev/shm .*noexec' /proc/mounts; then
        echo /dev/shm
    else
        echo /tmp
    fi
}

scratch=''
if [ -z "${TMPDIR:-}" ]; then
    # The name is short because the paths of Unix sockets are limited.
    scratch=$(mktemp -d "$(temporary_root 2>/dev/null)/dedup.XXX")
    chmod 1777 "$scratch"
    export TMPDIR="$scratch"
fi
results=$(mktemp -d)
interrupted=''
trap 'rm -rf "$results" "$scratch"' EXIT
trap 'interrupted=129' HUP
trap 'interrupted=130' INT
trap 'interrupted=143' TERM

# shellcheck disable=SC2086  # a list of words
printf '%s\n' $suites | setpriv --pdeathsig TERM xargs -P "$jobs" -I %SUITE% \
    setpriv --pdeathsig TERM sh tests/support/run-suite.sh "$results" "$jobs" %SUITE% "$@" &
wait $! || kill $! 2>/dev/null || :
flock "$results" true

printf '\n=== Summary\n'
for suite in $suites; do
    cat "$results/$suite" 2>/dev/null || echo "FAIL  $suite did not run to its end"
done | tee "$results/summary"
count() { grep -c "^$1" "$results/summary" || :; }
# A suite can write its numbers of passed and failed tests to TEST_COUNTS_FILE. A failed suite counts as at least one.
print_test_counts() {
    cat "$results"/*.counts | awk -v suites="$(count FAIL)" '{ passed += $1; failed += $2 }
        END { printf "tests: %d passed, %d failed", passed, (failed > suites ? failed : suites) }'
}
has_all_counts() { for suite in $suites; do [ -s "$results/$suite.counts" ] || return; done; }
if has_all_counts; then print_test_counts; else printf 'suites: %d passed, %d failed' "$(count PASS)" "$(count FAIL)"; fi
echo ", $(count ' *skipped:') skipped"
[ -z "$interrupted" ] || exit "$interrupted"
[ "$(count FAIL)" = 0 ]
