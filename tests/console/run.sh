#!/bin/sh
# The console in a real browser (Debian's Chromium), against a demo that is started for it. Needs target/debug/dedup, or another executable in DEDUP_BIN.
# Tools go into target/console; what cannot be had is left out with a word.
#
#   sh tests/console/run.sh              the test; its pictures are in target/console
#   sh tests/console/run.sh pictures     draws docs/pictures from the demo's incident, in two minutes
set -eu
cd "$(dirname "$0")/../.."

dedup=${DEDUP_BIN:-target/debug/dedup}
tools=$PWD/target/console
ready=$tools/demo.json
mkdir -p "$tools"

# (Without root it only says what is missing.)
sh infra/setup.sh console || :
if ! command -v chromium >/dev/null 2>&1 || ! command -v npm >/dev/null 2>&1; then
    echo "console: left out, as there is no Chromium or no npm: infra/setup.sh console installs them, as root"
    exit 0
fi
if ! [ -d "$tools/node_modules/playwright-core" ] || ! [ -d "$tools/node_modules/axe-core" ]; then
    timeout 180 npm install --prefix "$tools" --silent --no-fund --no-audit --no-save playwright-core@1.66.0 axe-core@4.14.1 >"$tools/npm.log" 2>&1 || {
        rm -rf "$tools/node_modules"
        echo "console: left out, as playwright-core and axe-core cannot be installed here ($tools/npm.log)"
        exit 0
    }
fi

what=${1:-test}
case $what in
test) traffic='--rate 200' ;;
pictures) traffic=--incident ;;
*) echo "console: $what is neither test nor pictures" >&2; exit 2 ;;
esac
rm -f "$ready"
# shellcheck disable=SC2086  # words on purpose
"$dedup" demo --seconds 0 $traffic --ready-file "$ready" >"$tools/demo.log" 2>&1 &
demo=$!
trap 'kill -INT "$demo" 2>/dev/null || :; wait "$demo" || :' EXIT
trap 'exit 1' INT TERM HUP
while [ ! -s "$ready" ]; do
    kill -0 "$demo" 2>/dev/null || { cat "$tools/demo.log"; exit 1; }
    sleep 0.1
done
NODE_PATH=$tools/node_modules timeout 300 node "tests/console/$what.js" "$ready" "$tools" "$dedup"
