#!/bin/sh
# Races verifying consumers against operators with stale lists. Pass --help for the arguments.
set -eu
cd "$(dirname "$0")/../../.."
. tests/support/lib.sh

use_python || skip_suite 'the Python packages could not be installed'
exec python tests/faults/held_race/main.py "$@"
