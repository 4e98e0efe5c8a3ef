#!/bin/sh
# Checks licences, sources and dependency rules (deny.toml) with cargo-deny.
set -eu
cd "$(dirname "$0")/../.."
. tests/support/lib.sh

if ! has cargo-deny; then
    bin=$(conda_install deny cargo-deny=0.19.0) || skip_suite 'cargo-deny could not be installed'
    PATH=$PATH:$bin
fi
within 300 cargo-deny --locked check bans licenses sources
