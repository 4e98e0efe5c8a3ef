#!/bin/sh
# Renders the Helm chart with each file in infra/helm/values and validates it against Kubernetes schemas.
set -eu
cd "$(dirname "$0")/../.."
. tests/support/lib.sh
. tests/packaging/tools.sh

apt_install packaging
install_validators || skip_suite 'the Python validators could not be installed'
if ! has helm; then
    bin=$(conda_install helm kubernetes-helm=4.2.0) || skip_suite 'Helm could not be installed'
    PATH=$PATH:$bin
fi
within 300 "$venv/bin/python" tests/packaging/charts.py
