#!/bin/sh
# Runs the model-based test. Pass --help for the arguments.
set -eu
cd "$(dirname "$0")/../.."
. tests/support/lib.sh

exec env PYTHONPATH=tests/compatibility python3 tests/model/main.py "$@"
