#!/bin/sh
# Renders the Helm chart and checks the result, also against Kubernetes schemas.
set -eu
cd "$(dirname "$0")/../.."
. tests/support/lib.sh
. tests/packaging/tools.sh

apt_install packaging
install_validators || skip_suite 'the Python validators could not be installed'
use_helm
within 300 "$venv/bin/pytest" tests/packaging/test_chart.py "$@"
