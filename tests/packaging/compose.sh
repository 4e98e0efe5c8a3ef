#!/bin/sh
# Validates the Compose file, the configuration files that it mounts, and the Containerfile.
set -eu
cd "$(dirname "$0")/../.."
. tests/support/lib.sh
. tests/packaging/tools.sh

apt_install packaging
for region in eu us ap; do
    quietly 60 "$DEDUP_BIN" check-config --config "infra/compose/$region.toml"
done

if has promtool; then
    # The configuration expects the rule files next to it, as in the container.
    make_work_dir
    cp infra/compose/prometheus.yml infra/prometheus/dedup.*.yml "$work"
    quietly 60 promtool check config "$work/prometheus.yml"
else
    skip 'promtool is not installed'
fi

install_validators || skip_suite 'the Python validators could not be installed'
within 60 "$venv/bin/python" tests/packaging/compose.py check
within 60 "$venv/bin/hadolint" infra/container/Containerfile
echo 'Compose file and Containerfile: OK'
