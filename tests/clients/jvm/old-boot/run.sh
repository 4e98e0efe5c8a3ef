#!/bin/sh
# Starts an application on the oldest supported Spring Boot, and checks that it skips a duplicate.
#
#   sh tests/clients/jvm/old-boot/run.sh [VERSION...]
set -eu
cd "$(dirname "$0")/../../../.."
. tests/support/lib.sh
. tests/support/java.sh

# use_boot VERSION: sets $libraries to the application's class path on that version.
use_boot() {
    boot=$1
    # Other suites are using the build, so this must not rewrite it. The last module's list replaces the others.
    with_maven_lock mvn --batch-mode --no-transfer-progress --file tests/clients/jvm/pom.xml --projects old-boot --also-make \
        -Dmaven.main.skip -Dmaven.resources.skip "-Dold-boot.version=$boot" "-Dmdep.outputFile=$work/libraries" \
        compile org.apache.maven.plugins:maven-dependency-plugin:3.11.0:build-classpath
    # Users get the starter's and the client's jars, not their directories of classes.
    own=$(class_path tests/clients/jvm/old-boot | tr : '\n' | grep /target/ | paste -sd :)
    libraries=tests/clients/jvm/old-boot/target/classes:$own:$(tr : '\n' <"$work/libraries" | grep -v /target/ | paste -sd :)
}

# start_application PROFILE
start_application() {
    within 300 java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp "$libraries" oldboot.Application \
        "--spring.profiles.active=$1" "--dedup.url=http://$address" >"$work/log" 2>&1
}

fail_with_log() {
    cat "$work/log" >&2
    fail "$@"
}

works() {
    start_application "$1" || fail_with_log "$1 failed on Spring Boot $boot"
    grep -qxF "Spring Boot $boot: charge 1, charge 1" "$work/log" || fail_with_log "$1 did not skip the duplicate"
    echo "PASS: $1 works on Spring Boot $boot"
}

apt_install jvm
has mvn || skip_suite 'Maven is not installed'
build_java
make_work_dir
start_dedup 127.0.0.1:0

# Earlier versions cannot read the class files of Java 25.
[ $# -gt 0 ] || set -- 3.4.4
for version; do
    use_boot "$version"
    works annotation
    works filter
    works named-manager
done
