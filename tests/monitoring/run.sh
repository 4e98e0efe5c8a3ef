#!/bin/sh
# Tests the dashboards and alerts against real instances and Prometheus servers. See README.md.
#
#   sh tests/monitoring/run.sh [prometheus3] [PYTEST_ARGUMENT...]
set -eu
cd "$(dirname "$0")/../.."
. tests/support/lib.sh

apt_install monitoring
has prometheus || skip_suite 'prometheus is not installed'
venv=$PWD/target/monitoring/venv
pip_install "$venv" "$(cat infra/grafana/requirements.txt)" pytest==9.2.0 PyYAML==6.0.3 mypy==2.4.1 ruff==0.17.7 ||
    skip_suite 'the Python packages could not be installed'

# Prometheus 3.13.5, without the service discovery plugins.
build_prometheus3() (
    module=github.com/prometheus/prometheus@v0.313.5
    has go || fail 'building Prometheus 3 requires Go 1.26; or set PROMETHEUS3_BIN'
    export GOWORK=off CGO_ENABLED=0
    within 300 go mod download "$module"
    # `go install` rejects a module that has replace directives.
    cd "$(go env GOMODCACHE)/$module"
    within 2400 go build -tags remove_all_sd -gcflags=all=-dwarf=false -ldflags=-w -o "$1/" ./cmd/prometheus ./cmd/promtool
)

if [ "${1:-}" = prometheus3 ]; then
    shift
    export PROMETHEUS3_BIN="$PWD/target/monitoring/prometheus3"
    build_prometheus3 "$PROMETHEUS3_BIN"
fi

"$venv/bin/ruff" check --no-cache infra/grafana tests/monitoring
"$venv/bin/ruff" format --no-cache --check infra/grafana tests/monitoring
(cd infra/grafana && "$venv/bin/mypy" --cache-dir "$venv/../mypy" build.py)
"$venv/bin/pytest" -p no:cacheprovider -q tests/monitoring "$@"
