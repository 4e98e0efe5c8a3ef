#!/bin/sh
# Whether infra/compose and infra/container are as their tools want them: the Compose specification, `dedup check-config`, promtool, hadolint.
# What cannot be had is left out with a word.
set -eu
cd "$(dirname "$0")/../.."

dedup=${DEDUP_BIN:-target/debug/dedup}
rules=target/infra/rules
mkdir -p "$rules"

for config in infra/compose/eu.toml infra/compose/us.toml infra/compose/ap.toml; do "$dedup" check-config --config "$config" >/dev/null; done
if command -v promtool >/dev/null 2>&1; then
    # It looks for the rules where the container has them.
    cp infra/compose/prometheus.yml infra/prometheus/dedup.*.yml "$rules"
    promtool check config "$rules/prometheus.yml" >"$rules/promtool.log" 2>&1 || { cat "$rules/promtool.log"; exit 1; }
fi

venv=$(sh tests/packaging/tools.sh) || { echo 'compose: left out, as its tools cannot be installed here (target/infra/pip.log)'; exit 0; }
"$venv/bin/python" tests/packaging/compose.py check
"$venv/bin/hadolint" infra/container/Containerfile
echo 'infra/compose and infra/container: nothing is wrong with them'
