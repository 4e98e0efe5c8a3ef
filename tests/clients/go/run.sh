#!/bin/sh
# Lints the Go client and its conformance adapter, and tests the client with the race detector.
#
#   sh tests/clients/go/run.sh [GO TEST OPTION...]
set -eu
cd "$(dirname "$0")/../../.."
. tests/support/lib.sh

use_go || skip_suite 'Go could not be installed'
go_lint shared/client-go
go_lint tests/clients/conformance/adapters/go

make_work_dir
unset DEDUP_POSTGRES_URL DEDUP_REDIS_URL
port=$(free_port)
spawn "$work/start.log" "$DEDUP_BIN" start --data-dir "$work/data" --listen "127.0.0.1:$port"
wait_until_ready grep -q 'Region main: ' "$work/start.log"

# The race detector needs cgo. conda-forge's Go disables it and sets no C compiler.
within 900 env CGO_ENABLED=1 CC="${CC:-gcc}" DEDUP_TEST_URL="http://127.0.0.1:$port" \
    go test -C shared/client-go -race -count=1 -parallel=4 "$@"
