#!/bin/sh
# Builds earlier releases, and upgrades running deployments from each of them to DEDUP_BIN.
#
#   sh tests/compatibility/upgrade.sh [COMMIT...]
#
# The default is the last two releases with fixtures, because right after a release the latest one has today's schema.
set -eu
cd "$(dirname "$0")/../.."
. tests/support/lib.sh

git rev-parse --verify --quiet HEAD >/dev/null || skip_suite 'this directory is not a Git checkout'
if [ $# -eq 0 ]; then
    # shellcheck disable=SC2046  # lists of commits
    set -- $(git rev-list --no-walk=sorted $(ls tests/compatibility/releases) -- | head -n 2)
    [ $# -gt 0 ] || fail 'the commits of the releases are missing; in a shallow clone, run git fetch --unshallow'
fi

# build_release COMMIT EXECUTABLE: uses today's Cargo profiles, so that most compiled dependencies can be reused.
build_release() {
    rm -rf "$work/source" "$work/target" &&
        git archive --prefix source/ "$1" | tar -C "$work" -xf - &&
        sed -i '/^\[profile\./,$d' "$work/source/Cargo.toml" &&
        sed -n '/^\[profile\./,$p' Cargo.toml >>"$work/source/Cargo.toml" &&
        sh tests/support/copy-dependencies.sh target "$work/target" &&
        env --chdir "$work/source" cargo build --locked --bin dedup --target-dir "$work/target" &&
        install -D "$work/target/debug/dedup" "$2"
}

apt_install test
use_python || skip_suite 'the Python packages could not be installed'
make_work_dir
for release; do
    commit=$(git rev-parse --verify "$release^{commit}")
    old=$PWD/target/releases/$commit/dedup
    when_changed "$old.built" "$commit" build_release "$commit" "$old"
    echo "Upgrading from $("$old" --version) ($commit)"
    within 900 python tests/compatibility/rolling_upgrade.py "$old" "$DEDUP_BIN"
    within 900 python tests/compatibility/sharded_upgrade.py "$old" "$DEDUP_BIN"
    within 300 python tests/compatibility/held_upgrade.py "$old" "$DEDUP_BIN"
    within 300 python tests/compatibility/archive_upgrade.py "$old" "$DEDUP_BIN"
done
