#!/bin/sh
# Installs the last commit with `cargo install --git` and runs the result outside the checkout.
set -eu
cd "$(dirname "$0")/../.."
. tests/support/lib.sh

apt_install packaging
git rev-parse --verify --quiet HEAD >/dev/null || skip_suite 'this directory is not a Git checkout'
make_work_dir

# Build in a copy of the compiled dependencies. Building in target/ itself would replace
# target/debug/dedup and the working tree's crates with those of the commit.
for directory in .fingerprint build deps; do
    [ -d "target/debug/$directory" ] || continue
    mkdir -p "$work/target/debug/$directory"
    # Files without an extension are test executables.
    find "target/debug/$directory" -mindepth 1 -maxdepth 1 ! -name '*dedup*' ! -name '*.o' \
        \( -type d -o -name '*.*' \) -exec cp -a --reflink=auto -t "$work/target/debug/$directory" {} +
done

# These crates have fewer features without the tests, so everything that uses them is compiled again.
# Optimising that would take most of the time, and checks nothing more.
set --
for crate in $(cargo tree --locked -p dedup -e normal -i serde_core -i hyper -i tower --prefix none | cut -d ' ' -f 1 | sort -u); do
    set -- "$@" --config "profile.dev.package.$crate.opt-level=0"
done

cargo install --locked --debug "$@" --git "file://$PWD" --root "$work/root" --target-dir "$work/target" dedup
DEDUP_BIN=$work/root/bin/dedup sh tests/packaging/start.sh
