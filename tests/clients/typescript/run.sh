#!/bin/sh
# Lints the TypeScript client, and tests it against a real service. Arguments go to `node --test`.
set -eu
cd "$(dirname "$0")/../../.."
. tests/support/lib.sh

use_node || skip_suite 'Node.js 20.19 or newer is not installed'
client=shared/client-typescript
build_typescript_client

set -- "$@" "$PWD/$client"/test/*.test.mjs
others='tests/clients/conformance/adapters/typescript tests/clients/speed/*.mjs tests/packaging/artifacts/consumers/*.cjs'
# shellcheck disable=SC2086  # a list of patterns
{
    quietly 600 $client/node_modules/.bin/eslint --config $client/eslint.config.mjs $client $others
    quietly 300 $client/node_modules/.bin/prettier --config $client/package.json --check \
        $client/src $client/test $client/*.mjs $others
}

make_work_dir
start_dedup 127.0.0.1:0

cd "$client"
within 1200 env DEDUP_TEST_URL="http://$address" node --expose-gc --test --test-concurrency=3 --test-reporter=spec "$@"
