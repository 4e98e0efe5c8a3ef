#!/bin/sh
# Tests the same starter jar on both Spring Boot versions. run.sh starts the servers and runs the unit tests.
# It also builds the differential test, which saves the default run a start of Maven.
set -eu
cd "$(dirname "$0")/../.."
. tests/support/lib.sh

for profile in -P!boot4 -Pboot4; do
    quietly 1500 mvn --batch-mode --file tests/jvm/pom.xml --projects listeners,web,differential --also-make \
        "$profile" --threads 2 -Dtest=none -Dsurefire.failIfNoSpecifiedTests=false verify "$@"
done
echo 'PASS: the starter on Spring Boot 3 and 4'
