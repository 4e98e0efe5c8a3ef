#!/bin/sh
# Builds an earlier release, and upgrades running deployments from it to DEDUP_BIN.
#
#   sh tests/compatibility/upgrade.sh [COMMIT]        (default: the latest release with fixtures)
set -eu
cd "$(dirname "$0")/../.."
. tests/support/lib.sh

git rev-parse --verify --quiet HEAD >/dev/null || skip_suite 'this directory is not a Git checkout'
[ $# -gt 0 ] || set -- tests/compatibility/releases/*
# shellcheck disable=SC2046  # a list of commits
commit=$(git rev-list --no-walk=sorted --max-count=1 $(basename -a "$@") --) ||
    fail 'the commit of the release is missing; in a shallow clone, run git fetch --unshallow'
old=$PWD/target/releases/$commit/dedup

build_release() {
    git archive --prefix source/ "$commit" | tar -C "$work" -xf - &&
        sh tests/support/copy-dependencies.sh target "$work/target" &&
        env --chdir "$work/source" cargo build --locked --bin dedup --target-dir "$work/target" &&
        install -D "$work/target/debug/dedup" "$old"
}

apt_install test
use_python || skip_suite 'the Python packages could not be installed'
make_work_dir
when_changed "$old.built" "$commit" build_release
echo "Upgrading from $("$old" --version) ($commit)"
within 900 python tests/compatibility/rolling_upgrade.py "$old" "$DEDUP_BIN"
within 900 python tests/compatibility/sharded_upgrade.py "$old" "$DEDUP_BIN"
