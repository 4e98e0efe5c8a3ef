#!/bin/sh
# Lints the shell scripts with ShellCheck and the GitHub workflows with actionlint. Checks that every suite is in a group.
set -eu
cd "$(dirname "$0")/../.."
. tests/support/lib.sh

apt_install lint
if has shellcheck; then
    find tests infra/setup.sh infra/compose infra/debian infra/manual infra/release -name '*.sh' -exec shellcheck --external-sources .ci/run {} +
else
    skip 'shellcheck is not installed'
fi

defined=$(sed -n 's/^    \([a-z0-9-]*\)) minutes=.*/\1/p' tests/support/suites.sh)
grouped=$(sh tests/support/groups.sh lints tests on-demand)
unmatched=$(printf '%s\n' "$defined" "$grouped" | sort | uniq -c | awk '$1 != 2 { print $2 }')
[ -z "$unmatched" ] || fail "each suite must be in tests/support/suites.sh and in one group of groups.sh: $unmatched"

if bin=$(conda_install actionlint actionlint=1.7.12); then
    "$bin/actionlint" .github/workflows/*.yml
else
    skip 'actionlint could not be installed'
fi
