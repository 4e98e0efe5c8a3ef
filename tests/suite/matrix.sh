#!/bin/sh
# The tests of the stores, SQL callers, the cold tier and failovers on each Postgres that people have: Debian's, and conda-forge's.
#
#   sh tests/suite/matrix.sh [VERSION ...]      (default: debian 16 17 18)
#
# Ends with a table. A version that cannot be had is left out by name; one that fails a test makes the exit code 1.
set -eu
cd "$(dirname "$0")/../.."

filters='cold:: sql_callers:: fitness:: homes:: identity:: rotation:: rows:: races:: windows:: claims:: kills:: unknown:: operators:: tls::'

# Where the servers' own user gets in, too.
dir=$(mktemp -d "${TMPDIR:-/tmp}/dedup-matrix.XXXXXXXX")
chmod 0755 "$dir"
trap 'rm -rf "$dir"' EXIT
trap 'exit 1' INT TERM HUP

# fetch MAJOR: installs a server and prints the folder of its programs.
fetch() {
    case $1 in
    16) version=16.14 ;;
    17) version=17.10 ;;
    18) version=18.6 ;;
    *) echo "matrix: no server of version $1 is known here" >&2; return 1 ;;
    esac
    installed=$(sh tests/support/conda.sh "postgres-$1" "postgresql=$version") || return 1
    cp -r "$(dirname "$installed")" "$dir/$1"
    echo "$dir/$1/bin"
}

# Copies, so that one may go on working here.
cargo build --quiet -p dedup
cp target/debug/dedup "$dir/dedup"
suite=$(cargo test -p dedup-tests --test suite --no-run 2>&1 | sed -n 's/.*Executable .*(\(.*\))$/\1/p')
cp "$suite" "$dir/suite"
export DEDUP_BIN="$dir/dedup"
table=''
failed=0
for major in "${@:-debian 16 17 18}"; do
    for one in $major; do
        bin=''
        if [ "$one" != debian ] && ! bin=$(fetch "$one"); then
            table="$table$one | could not be had | |
"
            continue
        fi
        log="$dir/$one.log"
        began=$(date +%s)
        # shellcheck disable=SC2086  # a list of words on purpose
        (cd tests && DEDUP_POSTGRES_BIN=$bin "$dir/suite" --test-threads 3 $filters) 2>&1 | tee "$log" | grep -E '^test .*FAILED|^test result' || :
        result=$(sed -n 's/^test result: [A-Za-z]*\. \([0-9]*\) passed; \([0-9]*\) failed;.*/\1 passed | \2 failed/p' "$log")
        case $result in *' 0 failed') ;; *) failed=1 ;; esac
        table="$table$one | ${result:-did not run} | $(($(date +%s) - began)) s
"
    done
done
printf '\nPostgres | tests | | time\n%s' "$table"
exit "$failed"
