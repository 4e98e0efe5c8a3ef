#!/bin/sh
# Drives the console in Chromium against a demo.
#
#   sh tests/console/run.sh              runs the test and saves screenshots in target/console
#   sh tests/console/run.sh pictures     regenerates docs/pictures (about two minutes)
set -eu
cd "$(dirname "$0")/../.."
. tests/support/lib.sh

mode=${1:-test}
case $mode in
test) set -- --rate 200 ;;
pictures) set -- --incident ;;
*) fail "usage: $0 [test|pictures]" ;;
esac

tools=$PWD/target/console
mkdir -p "$tools"
apt_install console
has chromium || skip_suite 'Chromium is not installed'
npm_install "$tools" playwright-core@1.66.0 axe-core@4.14.1 ||
    skip_suite 'playwright-core and axe-core could not be installed'

start_demo "$tools/demo.json" --seconds 0 "$@"
export NODE_PATH="$tools/node_modules"
within 600 node "tests/console/$mode.js" "$tools/demo.json" "$tools" "$DEDUP_BIN"
