#!/bin/sh
# Builds DIRECTORY/dedup-client.jar without running tests: sh build.sh [DIRECTORY]
# DIRECTORY is relative to this script (default: target). Needs a JDK and access to Maven Central.
set -eu
cd "$(dirname "$0")"
out=${1:-target}
sh maven.sh --batch-mode --quiet -Dmaven.test.skip=true package
# The POM's own version is the only one at this indentation.
version=$(sed -n 's|^  <version>\(.*\)</version>.*|\1|p' pom.xml)
mkdir -p -- "$out"
cp -- "target/dedup-client-$version.jar" "$out/dedup-client.jar"
