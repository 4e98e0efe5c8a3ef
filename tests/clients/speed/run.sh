#!/bin/sh
# Compares a client's throughput with AWS Lambda Powertools, and Python's also with DBOS and a plain table.
# Exits with 1 if a target is missed.
#
#     DEDUP_BIN=target/release/dedup sh tests/clients/speed/run.sh python|typescript|proxy [--rounds N] [--messages N]
#
# `proxy` compares `dedup proxy` with a Restate handler that is called with an idempotency key.
# Use a release build on an idle machine. All stores write to TMPDIR, which should be on a real disk.
set -eu
cd "$(dirname "$0")/../../.."
. tests/support/lib.sh

has redis-server || skip_suite 'redis-server is not installed'
case ${1:-} in
python)
    use_python || skip_suite 'the Python packages could not be installed'
    interpreter=python script=compare.py
    ;;
typescript)
    use_node || skip_suite 'Node.js 26 or newer is not installed'
    build_typescript_client
    npm_install "$PWD/target/clients/speed-npm" @aws-lambda-powertools/idempotency@2.35.0 @redis/client@6.4.0 ||
        skip_suite '@aws-lambda-powertools/idempotency could not be installed'
    export NODE_PATH="$PWD/target/clients/speed-npm/node_modules"
    interpreter=node script=compare.mjs
    ;;
proxy)
    shift
    exec sh tests/clients/speed/proxy.sh "$@"
    ;;
*) fail 'the first argument must be python, typescript or proxy' ;;
esac
shift
make_work_dir

redis_port=$(free_port)
spawn "$work/redis.log" redis-server --bind 127.0.0.1 --port "$redis_port" --dir "$work" \
    --save '' --appendonly yes --appendfsync always
wait_until_ready grep -q 'Ready to accept' "$work/redis.log"

start_dedup 127.0.0.1:0
# shellcheck disable=SC1091  # written by `dedup start`
[ "$interpreter" != python ] || . "$work/dedup/main/env.sh"

within 900 "$interpreter" "tests/clients/speed/$script" "http://$address" "$redis_port" "$@"
