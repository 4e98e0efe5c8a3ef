#!/bin/sh
# Checks the formatting of the Java modules, and compiles them and their tests with javac's lints as errors.
set -eu
cd "$(dirname "$0")/../.."
. tests/support/lib.sh
. tests/support/java.sh

apt_install lint
has mvn || skip_suite 'Maven is not installed'
# An earlier build may have used another JDK, with other lints.
rm -f target/jvm/.built
build_java
