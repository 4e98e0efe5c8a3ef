#!/bin/sh
# Runs Python applications with and without dedup, and compares the results. See README.md, or pass --help.
set -eu
cd "$(dirname "$0")/../../.."
. tests/support/lib.sh

suite=tests/clients/differential
tools=$PWD/target/differential
venv=$tools/venv

lint() (
    cd "$suite"
    quietly 120 "$venv/bin/ruff" check --no-cache .
    quietly 120 "$venv/bin/ruff" format --no-cache --check .
    quietly 300 "$venv/bin/mypy" --cache-dir "$tools/mypy"
)

# The applications' own database.
start_postgres() {
    postgres=$(dirname "$({ find /usr/lib/postgresql -name initdb 2>/dev/null | sort -rV && command -v initdb; } | head -n 1)")
    mkdir "$work/postgres"
    set -- env
    if [ "$(id -u)" = 0 ]; then
        chown postgres "$work/postgres"
        set -- setpriv --reuid=postgres --regid=postgres --clear-groups
    fi
    quietly 120 "$@" "$postgres/initdb" --no-sync --auth=trust --username=shop -D "$work/postgres"
    spawn "$tools/logs/postgres.log" "$@" "$postgres/postgres" -D "$work/postgres" -k "$work/postgres" \
        -c listen_addresses= -c fsync=off -c max_connections=600
    export PGHOST="$work/postgres" PGPORT=5432 PGUSER=shop PGDATABASE=postgres
    wait_until_ready "$postgres/pg_isready" --quiet
}

start_broker() {
    spawn "$tools/logs/redis.log" redis-server --port 0 --unixsocket "$work/redis.sock" --save '' --dir "$work"
    wait_until_ready test -S "$work/redis.sock"
}

start_service() {
    spawn "$tools/logs/dedup.log" "$DEDUP_BIN" start --data-dir "$work/dedup" --listen 127.0.0.1:0
    wait_until_ready grep -q 'Region main: ' "$tools/logs/dedup.log"
    service=$(sed -n 's/.*Region main: .*:\([0-9]*\)$/127.0.0.1:\1/p' "$tools/logs/dedup.log")
}

apt_install run
apt_install venv
has redis-server || skip_suite 'redis-server is not installed'
rm -rf "$tools/logs"
mkdir -p "$tools/logs"
# Rebuild the virtual environment when the requirements change.
cmp -s "$suite/requirements.txt" "$tools/requirements.txt" || rm -rf "$venv"
cp "$suite/requirements.txt" "$tools"
pip_install "$venv" -r "$suite/requirements.txt" || skip_suite 'the Python frameworks could not be installed'
lint

make_work_dir
mkdir "$work/runner"
start_service
start_postgres
start_broker
within 1800 env PYTHONPATH="$PWD/$suite" "$venv/bin/python" -m runner \
    --service "$service" --broker "redis+socket://$work/redis.sock" --logs "$tools/logs" --scratch "$work/runner" "$@"
