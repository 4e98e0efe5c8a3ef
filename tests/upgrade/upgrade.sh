#!/bin/sh
# Builds the last release, and upgrades deployments from it to DEDUP_BIN. For each given older release, also checks that
# its programs must stop for the upgrade.
#
#   sh tests/upgrade/upgrade.sh [COMMIT...]
set -eu
cd "$(dirname "$0")/../.."
. tests/support/lib.sh

git rev-parse --verify --quiet HEAD >/dev/null || skip_suite 'this directory is not a Git checkout'
last=$(cat tests/upgrade/last_release/commit.txt)
git cat-file -e "$last" || fail 'the commits of the releases are missing; in a shallow clone, run git fetch --unshallow'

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

# use_release COMMIT: sets $old to its executable.
use_release() {
    commit=$(git rev-parse --verify "$1^{commit}")
    old=$PWD/target/releases/$commit/dedup
    when_changed "$old.built" "$commit" build_release "$commit" "$old"
    echo "Upgrading from $("$old" --version) ($commit)"
}

apt_install test
use_python || skip_suite 'the Python packages could not be installed'
make_work_dir
use_release "$last"
for scenario in stopped claims loaded sharded held archive; do
    within 900 python "tests/upgrade/${scenario}_upgrade.py" "$old" "$DEDUP_BIN"
done
for release; do
    use_release "$release"
    within 300 python tests/upgrade/stopped_upgrade.py "$old" "$DEDUP_BIN"
done
