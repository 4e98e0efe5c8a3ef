#!/bin/sh
# Runs the manual's consumer and HTTP recipes through a crash, a deploy and an outage. See README.md.
#
#   sh tests/clients/survival/run.sh [OPTION...]      --help lists the options
set -eu
cd "$(dirname "$0")/../../.."
. tests/support/lib.sh

apt_install brokers
{ has java && has mvn; } || skip_suite 'Kafka and RocketMQ need Java and Maven'
use_node || skip_suite 'Node.js could not be installed'
use_python || skip_suite 'the Python packages could not be installed'

cd tests/clients/survival
python -m survival "$@"
