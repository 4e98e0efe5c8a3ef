#!/bin/sh
# Runs a command with one Kafka and one RabbitMQ that its suites share. A broker that is not installed
# is left out, and the suites that need it report that.
#
#   sh tests/support/with-brokers.sh COMMAND...
set -eu
cd "$(dirname "$0")/../.."
. tests/support/lib.sh

brokers=''
if has java && has mvn; then brokers=kafka; fi
if has /usr/lib/rabbitmq/bin/rabbitmq-server; then brokers="$brokers rabbitmq"; fi
# shellcheck disable=SC2086  # a list of words
if [ -n "$brokers" ] && use_python; then exec python -m testkit $brokers -- "$@"; fi
exec "$@"
