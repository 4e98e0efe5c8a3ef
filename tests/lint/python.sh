#!/bin/sh
# Lints the Python code with ruff and mypy. Both read the configuration file of each directory.
set -eu
cd "$(dirname "$0")/../.."
. tests/support/lib.sh

status=0

# lint RUFF_ARGUMENT...
lint() {
    ruff check --no-cache --quiet "$@" || status=1
    ruff format --no-cache --quiet --diff "$@" || status=1
}

# lint_example DIRECTORY [DIRECTORY_IT_IMPORTS_FROM]: for directories without a configuration file.
lint_example() {
    lint --isolated --line-length 140 --target-version py315 --config "src = ['$1', '${2:-$1}']" \
        --config "lint.select = ['B', 'C4', 'E', 'F', 'I', 'N', 'PIE', 'RET', 'SIM', 'UP', 'W']" "$1"
}

# check_types DIRECTORY [PATH...]: the runs share a cache, so mypy analyses each library once.
check_types() {
    directory=$1
    shift
    printf 'mypy in %s: ' "$directory"
    (cd "$directory" && mypy --strict --cache-dir "$REPOSITORY/target/mypy" "$@") || status=1
}

use_python || skip_suite 'the Python packages could not be installed'

lint shared/client-python infra/grafana tests/clients tests/faults tests/support \
    tests/upgrade tests/deploy/load-balancers tests/deploy/monitoring tests/deploy/packaging
lint --config tests/deploy/packaging/pyproject.toml infra/manual infra/release
for example in rabbitmq nats kafka; do lint_example "infra/examples/$example"; done
lint_example infra/examples/saga infra/examples/rabbitmq

check_types tests/support testkit
check_types shared/client-python
check_types tests/clients/differential
check_types tests/clients/survival survival
check_types tests/clients/payments payments
check_types infra/grafana build.py
for each in infra/manual infra/release tests/upgrade tests/clients/jvm tests/deploy/load-balancers \
    tests/faults/model tests/faults/held_race tests/faults/operator tests/clients/recipes; do
    check_types "$each" .
done
exit "$status"
