#!/bin/sh
# A program that Debian has not, or not in this version, from conda-forge: installed once into target/conda/NAME. Prints the folder of its programs; exit
# code 1 where it cannot be had.
#
#   sh tests/support/conda.sh NAME PACKAGE=VERSION
set -eu
cd "$(dirname "$0")/../.."

folder=$PWD/target/conda/$1
if [ "$(cat "$folder/installed" 2>/dev/null)" != "$2" ]; then
    rm -rf "$folder"
    mkdir -p target/conda
    for client in micromamba mamba conda none; do
        if command -v "$client" >/dev/null 2>&1; then break; fi
    done
    [ "$client" != none ] || { echo "none of micromamba, mamba and conda is installed" >"$folder.log"; exit 1; }
    timeout 300 "$client" create --yes --prefix "$folder" --override-channels --channel conda-forge "$2" >"$folder.log" 2>&1 </dev/null || exit 1
    echo "$2" >"$folder/installed"
fi
echo "$folder/bin"
