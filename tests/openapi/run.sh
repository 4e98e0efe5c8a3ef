#!/bin/sh
# Whether tools accept the OpenAPI document: `openapi-spec-validator` (PyPI) and `redocly lint` (npm), installed into target/openapi. One that cannot be had is
# left out with a word; a document that either refuses makes the exit code 1.
#
#   sh tests/openapi/run.sh [DOCUMENT]        (default: what target/debug/dedup prints)
set -eu
cd "$(dirname "$0")/../.."

tools=target/openapi
mkdir -p "$tools"
document=${1:-}
if [ -z "$document" ]; then
    document=$tools/openapi.json
    target/debug/dedup openapi >"$document"
fi

# (A folder that was moved has programs that name the old place.)
validator=$tools/venv/bin/openapi-spec-validator
if ! "$validator" --version >/dev/null 2>&1; then
    { python3 -m venv --clear "$tools/venv" && timeout 120 "$tools/venv/bin/pip" install --quiet 'openapi-spec-validator==0.9.0'; } >"$tools/pip.log" 2>&1 || rm -rf "$tools/venv"
fi
if [ -x "$validator" ]; then
    timeout 60 "$validator" "$document"
else
    echo "openapi: left out openapi-spec-validator, which cannot be installed here ($tools/pip.log)"
fi

redocly=$tools/node_modules/.bin/redocly
export REDOCLY_TELEMETRY=off REDOCLY_SUPPRESS_UPDATE_NOTICE=true
if ! [ -x "$redocly" ]; then
    timeout 180 npm install --prefix "$tools" --silent --no-fund --no-audit --no-save '@redocly/cli@2.77.0' >"$tools/npm.log" 2>&1 || rm -rf "$tools/node_modules"
fi
if [ -x "$redocly" ]; then
    timeout 60 "$redocly" lint --extends recommended "$document" >"$tools/redocly.log" 2>&1 || { cat "$tools/redocly.log"; exit 1; }
    echo "$document: accepted by redocly"
else
    echo "openapi: left out redocly, which cannot be installed here ($tools/npm.log)"
fi
