#!/bin/sh
# Tests the same starter jar on each Spring Boot version in BOOT_VERSIONS (default: 3 4).
# run.sh starts the servers and runs the unit tests.
set -eu
cd "$(dirname "$0")/../.."
. tests/support/lib.sh

export DEDUP_BIN="${DEDUP_BIN:-$PWD/target/debug/dedup}"

for version in ${BOOT_VERSIONS:-3 4}; do
    if [ "$version" = 4 ]; then profile=-Pboot4; else profile=-P!boot4; fi
    quietly 1500 mvn --batch-mode --file tests/jvm/pom.xml --projects listeners,web --also-make \
        "$profile" --threads 2 -Dtest=none -Dsurefire.failIfNoSpecifiedTests=false verify "$@"
    echo "PASS: the starter on Spring Boot $version"
done
