#!/bin/sh
# Lints the BullMQ, SQS, kafkajs and franz-go examples, runs them under kill -9 and counts their
# effects. Also runs the commands of the Redis SET NX guide.
#
#   sh tests/recipes/run.sh [PYTEST OPTION...]
#   sh tests/recipes/run.sh --kills N      adds N random kills per consumer, an outage and a wrong URL
set -eu
cd "$(dirname "$0")/../.."
. tests/support/lib.sh

tools=$PWD/target/recipes
venv=$tools/venv

# Builds a copy, because the typescript suite may be building the client in the checkout.
build_npm_project() (
    copy=$tools/tree/$1
    mkdir -p "$copy"
    rm -rf "$copy/src" "$copy/dist"
    tar -C "$1" --exclude node_modules --exclude dist -cf - . | tar -C "$copy" -xf -
    cd "$copy"
    install_once node_modules env LOCK="$(cksum package-lock.json)" npm ci --no-audit --no-fund
    quietly 400 npm run build
)

apt_install recipes
{ has java && has mvn; } || skip_suite 'Kafka needs Java and Maven'
use_node || skip_suite 'Node.js could not be installed'
use_go || skip_suite 'Go could not be installed'
pip_install "$venv" --no-compile -r tests/recipes/requirements.txt || skip_suite 'the Python packages could not be installed'

build_npm_project shared/client-typescript
build_npm_project infra/examples/node
quietly 400 npm --prefix "$tools/tree/infra/examples/node" run lint
quietly 400 go build -C infra/examples/go -buildvcs=false -o "$tools/go-consumer" .
go_lint infra/examples/go

cd tests/recipes
quietly 120 "$venv/bin/ruff" check --no-cache .
quietly 120 "$venv/bin/ruff" format --no-cache --check .
quietly 400 "$venv/bin/mypy" --cache-dir "$tools/mypy" .
# Without cached bytecode, each worker would compile pytest again.
PYTHONPATH=$PWD/../jvm PYTHONDONTWRITEBYTECODE='' PYTHONPYCACHEPREFIX=$tools/pycache "$venv/bin/python" main.py "$@"
