#!/bin/sh
# The Helm chart, rendered by Helm for each file of infra/helm/values, and judged by the schemas of two versions of Kubernetes.
# Where the tools cannot be had it is left out with a word.
set -eu
cd "$(dirname "$0")/../.."

left_out() { echo "charts: left out, as $1 cannot be installed here ($2)"; exit 0; }
venv=$(sh tests/packaging/tools.sh) || left_out 'its tools' target/infra/pip.log
if ! command -v helm >/dev/null 2>&1; then
    PATH=$PATH:$(sh tests/support/conda.sh helm kubernetes-helm=4.2.0) || left_out Helm target/conda/helm.log
fi
DEDUP_BIN=${DEDUP_BIN:-target/debug/dedup} "$venv/bin/python" tests/packaging/charts.py
