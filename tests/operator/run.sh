#!/bin/sh
# Runs the operator test. Pass --help for the arguments.
set -eu
cd "$(dirname "$0")/../.."
. tests/support/lib.sh

exec env PYTHONPATH=tests/compatibility python3 tests/operator/main.py "$@"
