#!/bin/sh
# Callers in SQL behind PgBouncer: the suite's tests of them by session and by transaction, and which settings the drivers need (docs/sql.md).
# Installs PgBouncer and the drivers (target/pooler); a driver that cannot be had is left out with a word.
#
#   sh tests/pooler/run.sh [session | transaction | drivers ...]      (default: all)
set -eu
cd "$(dirname "$0")/../.."

tools=$PWD/target/pooler
mkdir -p "$tools"
left_out() { echo "pooler: left out $1, which cannot be had here ($tools/$2.log)"; }

drivers() {
    dedup=${DEDUP_BIN:-target/debug/dedup}
    { [ -x "$tools/venv/bin/pip" ] || python3 -m venv "$tools/venv"; } >"$tools/python.log" 2>&1
    timeout 180 "$tools/venv/bin/pip" install --quiet 'psycopg[binary]==3.3.10' psycopg2-binary==2.9.13 asyncpg==0.32.0 >"$tools/python.log" 2>&1 ||
        { left_out 'the drivers' python; return; }
    others=''
    if timeout 180 npm install --prefix "$tools" --no-fund --no-audit --no-save pg@8.22.0 >"$tools/npm.log" 2>&1; then
        cp tests/pooler/drivers.js "$tools"
        others="$tools/drivers.js"
    else
        left_out node-postgres npm
    fi
    jdbc=/usr/share/java/postgresql.jar

    ready=$tools/demo.json
    rm -f "$ready"
    "$dedup" demo --no-traffic --instances 1 --ready-file "$ready" >"$tools/demo.log" 2>&1 &
    demo=$!
    pooler=''
    trap 'kill "$pooler" 2>/dev/null || :; kill -INT "$demo" 2>/dev/null || :; wait "$demo" || :' EXIT
    trap 'exit 1' INT TERM HUP
    while [ ! -s "$ready" ]; do
        kill -0 "$demo" 2>/dev/null || { cat "$tools/demo.log"; exit 1; }
        sleep 0.1
    done
    field() { grep -o "$1=[^ \"]*" "$ready" | head -n 1 | cut -d = -f 2; }
    port=$((20000 + $$ % 10000))
    # Where the servers' own user gets in, too.
    config=$(mktemp -d "${TMPDIR:-/tmp}/dedup-pooler.XXXXXXXX")
    printf '"dedup_caller" "%s"\n' "$(field password)" >"$config/users"
    sed -e "s/port=5432/port=$(field port)/" -e "s/= 6432/= $port/" -e "s|/etc/pgbouncer/userlist.txt|$config/users|" \
        -e 's/default_pool_size = 20/default_pool_size = 4/' infra/pgbouncer.ini >"$config/ini"
    PATH=$PATH:/usr/sbin
    if [ "$(id -u)" = 0 ]; then chown -R postgres "$config"; set -- setpriv --reuid postgres --regid postgres --clear-groups; fi
    "$@" pgbouncer "$config/ini" >"$tools/pgbouncer.log" 2>&1 &
    pooler=$!
    sleep 1
    rm -r "$config"
    kill -0 "$pooler" || { cat "$tools/pgbouncer.log"; exit 1; }
    set -- "$port" "$(field password)"
    [ -z "$others" ] || set -- "$@" "node $others"
    if [ -f "$jdbc" ]; then set -- "$@" "java -cp $jdbc tests/pooler/Drivers.java"; else echo 'pooler: left out pgjdbc: there is no libpostgresql-jdbc-java'; fi
    "$tools/venv/bin/python" tests/pooler/drivers.py "$@"
}

# (Without root it only says what is missing.)
sh infra/setup.sh pooler || :
# The example consumer names its schema in the connection's `options`, which PgBouncer refuses.
tests() { cargo test -p dedup-tests --test suite -- sql_callers:: --skip the_ledger_example "$@"; }
for what in ${*:-session transaction drivers}; do
    echo "== $what"
    case $what in
    session) (export DEDUP_POOLER=session; tests) ;;
    # One at a time, as the tests' driver prepares by name what is in no transaction; without the one that is about what a session keeps.
    transaction)
        (export DEDUP_POOLER=transaction; tests --test-threads 1 --skip p3_synchronous_commit_is_raised_for_the_callers_transaction)
        ;;
    drivers) (set --; drivers) ;;
    *) echo "pooler: nothing is called $what" >&2; exit 1 ;;
    esac
done
