#!/bin/sh
# Lints the shell scripts with ShellCheck, and the compatibility, model and operator tests with ruff
# and mypy. The packaging tests get ruff only. Checks the GitHub workflows with actionlint.
# The clients and brokers suites lint their own Python code.
set -eu
cd "$(dirname "$0")/../.."
. tests/support/lib.sh

apt_install lint
if has shellcheck; then
    find tests infra/setup.sh infra/compose infra/debian infra/release -name '*.sh' -exec shellcheck --external-sources .ci/run {} +
else
    skip 'shellcheck is not installed'
fi

if bin=$(conda_install actionlint actionlint=1.7.12); then
    "$bin/actionlint" .github/workflows/*.yml
else
    skip 'actionlint could not be installed'
fi

venv=$PWD/target/lint/venv
if pip_install "$venv" mypy==2.4.1 ruff==0.17.7; then
    for directory in compatibility model operator; do
        (
            cd "tests/$directory"
            "$venv/bin/ruff" check --no-cache ./*.py
            "$venv/bin/ruff" format --no-cache --check ./*.py
            "$venv/bin/mypy" --strict --cache-dir "$venv/../mypy/$directory" ./*.py
        )
    done
    "$venv/bin/ruff" check --no-cache tests/packaging
    "$venv/bin/ruff" format --no-cache --check tests/packaging
    "$venv/bin/ruff" check --no-cache --config tests/packaging/pyproject.toml infra/release
    "$venv/bin/ruff" format --no-cache --check --config tests/packaging/pyproject.toml infra/release
    "$venv/bin/mypy" --strict --cache-dir "$venv/../mypy/model" infra/release
else
    skip 'ruff and mypy could not be installed'
fi
