#!/bin/sh
# `cargo deny` over deny.toml. Takes the one that is installed, or conda-forge's; where neither can be had it is left out with a word.
set -eu
cd "$(dirname "$0")/../.."

if ! cargo-deny --version >/dev/null 2>&1; then
    PATH=$PATH:$(sh tests/support/conda.sh deny cargo-deny=0.19.0) || { echo 'deny: left out, as cargo-deny cannot be installed here (target/conda/deny.log)'; exit 0; }
fi
timeout 300 cargo-deny --locked check bans licenses sources
