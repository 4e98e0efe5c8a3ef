#!/bin/sh
# Runs Python applications with and without dedup, and compares the results. See README.md, or pass --help.
set -eu
cd "$(dirname "$0")/../../.."
. tests/support/lib.sh

apt_install run
has redis-server || skip_suite 'redis-server is not installed'
use_python || skip_suite 'the Python packages could not be installed'
cd tests/clients/differential
within 1800 python -m runner "$@"
