#!/bin/sh
# Tests the Java modules on Apache Kafka, Apache RocketMQ and RabbitMQ. See README.md.
#
#   sh tests/jvm/run.sh                     every test once
#   sh tests/jvm/run.sh PART [OPTION...]    starter, differential, shop, relay, recipe, or a benchmark
#   sh tests/jvm/run.sh spring              starter on Spring Boot 4 and differential on 3
#   sh tests/jvm/run.sh speed               the benchmarks: shop.bench, shop.inbox_bench and relay.bench
set -eu
cd "$(dirname "$0")/../.."
. tests/support/lib.sh

venv=$PWD/target/jvm/venv
python=$venv/bin/python
export PYTHONPATH="$PWD/tests/jvm"

lint() (
    cd tests/jvm
    quietly 120 "$venv/bin/ruff" check --no-cache .
    quietly 120 "$venv/bin/ruff" format --no-cache --check .
    quietly 300 "$venv/bin/mypy" --cache-dir "$venv/../mypy" servers differential shop relay recipe
)

require_mysql() { mysql_install || skip_suite 'MySQL could not be installed'; }

on_servers() {
    require_mysql
    within 3300 "$python" -m servers kafka rocketmq rabbitmq dedup mysql postgres -- "$@"
}

# The main build covers only Spring Boot 3.
test_differential() {
    quietly 900 mvn --batch-mode --file tests/jvm/pom.xml --projects differential --also-make \
        -Pboot4 -DskipTests package
    within 3300 "$python" -m differential "$@"
}

run_part() {
    part=$1
    shift
    case $part in
    starter) on_servers sh tests/jvm/starter.sh "$@" ;;
    differential) test_differential "$@" ;;
    spring) on_servers sh -ec "BOOT_VERSIONS=4 sh tests/jvm/starter.sh; '$python' -m differential --boot 3" ;;
    shop | shop.inbox_bench) require_mysql && within 3300 "$python" -m "$part" "$@" ;;
    relay | recipe | shop.bench | relay.bench) within 3300 "$python" -m "$part" "$@" ;;
    speed) run_part shop.bench && run_part shop.inbox_bench && run_part relay.bench ;;
    *) fail "unknown part '$part'; the parts are listed at the top of $0" ;;
    esac
}

apt_install jvm
has mvn || skip_suite 'Maven is not installed'
pip_install "$venv" -r tests/jvm/requirements.txt || skip_suite 'the Python packages could not be installed'

if [ $# -gt 0 ]; then
    quietly 900 mvn --batch-mode --file tests/jvm/pom.xml -DskipTests package
    run_part "$@"
else
    lint
    quietly 900 mvn --batch-mode --file tests/jvm/pom.xml package
    # `make soak` repeats these tests on the other Spring Boot version, and the shop on RocketMQ.
    for each in spring recipe 'shop --broker kafka --kills 2' relay; do
        began=$(date +%s)
        # shellcheck disable=SC2086  # a part and its options
        run_part $each
        echo "$each took $(($(date +%s) - began)) s"
    done
fi
