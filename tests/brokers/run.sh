#!/bin/sh
# The consumers of infra/examples on real brokers that are started for it: killed where it hurts, and their effects counted (tests/brokers).
# brokers.sh smoke: a few dozen crashes on each broker whose server is installed. brokers.sh all [CRASHES]: installs them, 1,000 crashes each.
# brokers.sh speed [ORDERS]: messages a second on RabbitMQ and the Kafka broker, with and without the service.
# Needs target/debug/dedup, or another executable in DEDUP_BIN, and target/debug/dedup-chaos, whose homes fail over. Tools go into target/brokers; what cannot be had is left out with a word.
set -eu
cd "$(dirname "$0")/../.."

dedup=${DEDUP_BIN:-target/debug/dedup}
tools=$PWD/target/brokers
venv=$tools/venv
ready=$tools/demo.json
mkdir -p "$tools"

what=${1:-smoke}
case $what in
smoke)
    crashes=24 kafka_crashes=2 seconds=240
    # The broker that speaks Kafka's protocol is fetched by `all` only.
    [ -f "$tools/kafka.installed" ] || kafka_crashes=0
    ;;
all)
    crashes=${2:-1000} kafka_crashes=${2:-1000} seconds=3600
    # (Without root it only says what is missing.)
    sh infra/setup.sh brokers || :
    ;;
speed)
    crashes=0 kafka_crashes=1 seconds=1500
    sh infra/setup.sh brokers || :
    ;;
*) echo "brokers: smoke, all or speed?" >&2 && exit 2 ;;
esac

left_out() { echo "brokers: left out $1: $2"; }

# fetch NAME PACKAGES...: installs, once for each list.
fetch() {
    name=$1
    shift
    [ "$(cat "$tools/$name.installed" 2>/dev/null)" = "$*" ] && return
    rm -f "$tools/$name.installed"
    timeout 300 "$venv/bin/pip" install "$@" >"$tools/$name.log" 2>&1 || return
    echo "$*" >"$tools/$name.installed"
}

brokers=''
[ -x /usr/lib/rabbitmq/bin/rabbitmq-server ] && brokers="$brokers rabbitmq" || left_out RabbitMQ "it is not installed (make brokers does that)"
command -v nats-server >/dev/null 2>&1 && brokers="$brokers nats" || left_out NATS "it is not installed (make brokers does that)"
[ "$kafka_crashes" -gt 0 ] && brokers="$brokers kafka" || left_out Kafka "its broker is not installed (make brokers does that)"
[ -n "$brokers" ] || exit 0

# A folder that was moved has programs that name the old place.
"$venv/bin/pip" --version >/dev/null 2>&1 || rm -rf "$venv" "$tools"/*.installed
[ -d "$venv" ] || python3 -m venv "$venv" >"$tools/venv.log" 2>&1 || { left_out all "Python's venv is missing"; exit 0; }
fetch python httpx==0.28.1 'psycopg[binary]==3.3.10' psycopg-pool==3.3.4 pika==1.5.2 nats-py==2.17.0 'flit_core==3.*' ruff==0.17.7 ||
    { left_out all "Python's packages cannot be had ($tools/python.log)"; exit 0; }
case $brokers in
*kafka*)
    # The broker is an executable of somebody else: this one and no other.
    if ! fetch kafka-client confluent-kafka==2.16.2 || ! fetch kafka --no-deps --require-hashes -r tests/brokers/kafka.txt; then
        left_out Kafka "its packages cannot be had ($tools/kafka.log)"
        brokers=${brokers% kafka}
    fi
    ;;
esac
"$venv/bin/pip" install --no-deps --no-build-isolation --force-reinstall ./shared/client-python >"$tools/client.log" 2>&1

ruff() { command=$1 && shift && "$venv/bin/ruff" "$command" --isolated --no-cache --quiet --line-length 140 --target-version py310 "$@"; }
lint() { ruff check --select B,C4,E,F,I,N,PIE,RET,SIM,UP,W --config "src = [$1]" "$2"; }
for broker in rabbitmq nats kafka; do lint "'infra/examples/$broker'" "infra/examples/$broker"; done
lint "'infra/examples/saga', 'infra/examples/rabbitmq'" infra/examples/saga
lint "'tests/brokers', 'infra/examples/rabbitmq'" tests/brokers
ruff format --check tests/brokers infra/examples/rabbitmq infra/examples/nats infra/examples/kafka infra/examples/saga

# regions COMMAND...: runs regions, and waits until they are ready.
servers=''
regions() {
    [ -z "$servers" ] || { kill -INT "$servers" && wait "$servers" || :; }
    rm -f "$ready"
    "$@" >"$tools/regions.log" 2>&1 &
    servers=$!
    while [ ! -s "$ready" ]; do
        kill -0 "$servers" 2>/dev/null || { cat "$tools/regions.log"; exit 1; }
        sleep 0.1
    done
}
running=''
# shellcheck disable=SC2086  # a list of words on purpose
trap 'kill $running 2>/dev/null || :; kill -INT "$servers" 2>/dev/null || :; wait || :' EXIT
trap 'exit 1' INT TERM HUP

export PYTHONDONTWRITEBYTECODE=1 PYTHONWARNINGS=ignore::DeprecationWarning
if [ "$what" = speed ]; then
    regions "$dedup" demo --no-traffic --instances 1 --ready-file "$ready"
    # shellcheck disable=SC2046,SC2086
    timeout "$seconds" "$venv/bin/python" tests/brokers/speed.py $(echo $brokers | sed 's/nats//') --demo "$ready" --orders "${2:-2000}" || exit 1
    exit 0
fi

regions target/debug/dedup-chaos --dedup "$dedup" --stand "$ready"
# Beside each other: most of their time they wait.
for broker in $brokers; do
    if [ "$broker" = kafka ]; then few=$kafka_crashes; else few=$crashes; fi
    timeout "$seconds" "$venv/bin/python" tests/brokers/run.py "$broker" --demo "$ready" --crashes "$few" >"$tools/$broker.log" 2>&1 &
    running="$running $!"
done
failed=0
for process in $running; do wait "$process" || failed=1; done
# (Lines with a percent sign are from Kafka's client, whose connections are killed here.)
for broker in $brokers; do grep -v '^%' "$tools/$broker.log" || :; done
if [ "$what" = all ] && [ "$failed" = 0 ]; then
    examples=$brokers
    case $brokers in
    *rabbitmq*nats*)
        timeout "$seconds" "$venv/bin/python" tests/brokers/saga.py --demo "$ready" --crashes "$crashes"
        examples="$examples saga"
        ;;
    esac
    # What a reader has.
    regions "$dedup" demo --no-traffic --instances 1 --ready-file "$ready"
    # shellcheck disable=SC2086
    timeout 600 "$venv/bin/python" tests/brokers/readmes.py --demo "$ready" $examples
fi
exit "$failed"
