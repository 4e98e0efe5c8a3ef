#!/bin/sh
# Checks the formatting of the Java modules, and compiles them and their tests with javac's lints as errors.
set -eu
cd "$(dirname "$0")/../.."
. tests/support/lib.sh

apt_install lint
has mvn || skip_suite 'Maven is not installed'
quietly 600 mvn --batch-mode --file tests/jvm/pom.xml spotless:check test-compile
