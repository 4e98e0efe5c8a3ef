#!/bin/sh
# Runs the model-based test. README.md describes the arguments.
set -eu
cd "$(dirname "$0")/../.."
. tests/support/lib.sh

exec env PYTHONPATH=tests/compatibility python3 tests/model/main.py "$@"
