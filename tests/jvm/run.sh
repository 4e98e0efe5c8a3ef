#!/bin/sh
# Tests the Java modules on Apache Kafka, Apache RocketMQ and RabbitMQ. See README.md.
#
#   sh tests/jvm/run.sh                     everything
#   sh tests/jvm/run.sh PART [OPTION...]    starter, shop, relay, recipe, shop.bench or relay.bench
#   sh tests/jvm/run.sh speed               both benchmarks
set -eu
cd "$(dirname "$0")/../.."
. tests/support/lib.sh

venv=$PWD/target/jvm/venv
python=$venv/bin/python
export PYTHONPATH="$PWD/tests/jvm" MAVEN_OPTS='-XX:TieredStopAtLevel=1 -XX:+UseSerialGC'

lint() (
    cd tests/jvm
    quietly 120 "$venv/bin/ruff" check --no-cache .
    quietly 120 "$venv/bin/ruff" format --no-cache --check .
    quietly 300 "$venv/bin/mypy" --cache-dir "$venv/../mypy" servers shop relay recipe
)

# The same starter jar is tested on both Spring Boot versions. The unit tests have already run.
test_starter() {
    # shellcheck disable=SC2016  # the inner shell expands its own variables
    quietly 1500 "$python" -m servers kafka rocketmq rabbitmq dedup -- sh -ec '
        for profile in "" -Pboot4; do
            mvn --batch-mode --file tests/jvm/pom.xml --projects listeners,web --also-make \
                $profile --threads 2 -Dtest=none -Dsurefire.failIfNoSpecifiedTests=false verify "$@"
        done' sh "$@"
    echo 'PASS: the starter on Spring Boot 3 and 4'
}

run_part() {
    part=$1
    shift
    case $part in
    starter) test_starter "$@" ;;
    shop | relay | recipe | shop.bench | relay.bench) within 3300 "$python" -m "$part" "$@" ;;
    speed) run_part shop.bench && run_part relay.bench ;;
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
    for each in starter recipe shop relay; do
        began=$(date +%s)
        run_part "$each"
        echo "$each took $(($(date +%s) - began)) s"
    done
fi
