# shellcheck shell=sh disable=SC2034  # the runner reads the variables
# The list of test suites. groups.sh says when each of them runs.

# Sets these variables for a suite. Only `make suites` uses the last three.
#
#   minutes  its deadline, which allows for a first build and downloads
#   command  the command that runs it
#   tools    the groups of infra/setup.sh that it needs in addition to `test`
#   build    the Make target that builds its executables
#   disk     set if its temporary files must be on a real disk
#
# Suites whose names end in -speed measure the release build, on a disk.
look_up() {
    tools='' build=debug-workspace disk=''
    case $1 in
    rust) minutes=45 command='sh tests/server/run.sh quick' ;;
    rust-slow) minutes=60 command='sh tests/server/run.sh slow' ;;
    model) minutes=60 command='sh tests/faults/model/run.sh' ;;
    held-race) minutes=10 command='sh tests/faults/held_race/run.sh' ;;
    operator) minutes=90 command='sh tests/faults/operator/run.sh' ;;
    openapi) minutes=10 tools=openapi command='sh tests/deploy/openapi/run.sh' ;;
    python-client) minutes=30 tools=clients command='sh tests/clients/python/run.sh' ;;
    java-client) minutes=30 tools=jvm command='sh tests/clients/jvm/run.sh client' ;;
    generated-clients) minutes=15 tools=openapi command='sh tests/clients/generated/run.sh' ;;
    conformance) minutes=30 tools=clients command='sh tests/clients/conformance/run.sh' ;;
    differential) minutes=30 tools=clients command='sh tests/clients/differential/run.sh' ;;
    differential-pairs) minutes=120 tools=clients command='sh tests/clients/differential/run.sh --all' ;;
    typescript) minutes=30 command='sh tests/clients/typescript/run.sh' ;;
    go) minutes=30 command='sh tests/clients/go/run.sh' ;;
    python-versions) minutes=40 command='sh tests/clients/python/run.sh --versions' ;;
    typescript-runtimes) minutes=30 command='sh tests/clients/typescript/runtimes.sh' ;;
    go-libraries) minutes=30 command='sh tests/clients/go/run.sh --all-libraries' ;;
    recipes) minutes=30 tools=recipes command='sh tests/clients/recipes/run.sh' ;;
    survival) minutes=150 tools=brokers command='sh tests/clients/survival/run.sh' ;;
    payments) minutes=30 tools=jvm command='sh tests/clients/payments/run.sh celery spring-kafka:verify --payments 40 --kills 5 --jobs 3' ;;
    payments-full) minutes=180 tools=jvm command='sh tests/clients/payments/run.sh' ;;
    console) minutes=15 tools=console command='sh tests/deploy/console/run.sh' ;;
    manual) minutes=40 tools='console dist' command='sh tests/deploy/manual/run.sh' ;;
    monitoring) minutes=60 tools=monitoring command='sh tests/deploy/monitoring/run.sh' ;;
    brokers) minutes=30 tools=brokers command='sh tests/clients/brokers/run.sh smoke' ;;
    jvm) minutes=60 tools=jvm command='sh tests/clients/jvm/run.sh' ;;
    jvm-unit) minutes=30 tools=jvm command='sh tests/clients/jvm/run.sh unit' ;;
    spring) minutes=40 tools=jvm command='env BOOT_VERSIONS=4 sh tests/clients/jvm/run.sh starter' ;;
    spring-boot3) minutes=40 tools=jvm command='env BOOT_VERSIONS=3 sh tests/clients/jvm/run.sh starter' ;;
    spring-old-boot) minutes=30 tools=jvm command='sh tests/clients/jvm/old-boot/run.sh' ;;
    spring-differential) minutes=60 tools='jvm mariadb' command='sh tests/clients/jvm/run.sh differential --boot 4' ;;
    spring-pairs) minutes=60 tools='jvm mariadb' command='sh tests/clients/jvm/run.sh differential --all --boot 4' ;;
    spring-boot3-pairs) minutes=60 tools='jvm mariadb' command='sh tests/clients/jvm/run.sh differential --all --boot 3' ;;
    spring-mariadb) minutes=30 tools='jvm mariadb' command='sh tests/clients/jvm/run.sh mariadb' ;;
    spring-traced) minutes=40 tools=jvm command='sh tests/clients/jvm/run.sh traced' ;;
    rocketmq-example) minutes=20 tools=jvm command='sh tests/clients/jvm/run.sh recipe' ;;
    shop) minutes=30 tools=jvm command='sh tests/clients/jvm/run.sh shop-quick' ;;
    relay) minutes=30 tools=jvm command='sh tests/clients/jvm/run.sh relay' ;;
    dist) minutes=40 tools='packaging dist' command='sh tests/deploy/packaging/dist.sh' ;;
    install) minutes=30 tools=packaging command='sh tests/deploy/packaging/install.sh' ;;
    last-release) minutes=30 tools=clients command='sh tests/upgrade/last_release/run.sh' ;;
    upgrade) minutes=45 command='sh tests/upgrade/upgrade.sh' ;;
    compose) minutes=10 tools=packaging command='sh tests/deploy/packaging/compose.sh' ;;
    charts) minutes=10 tools=packaging command='sh tests/deploy/packaging/charts.sh' ;;
    kubernetes) minutes=15 tools=packaging command='sh tests/deploy/packaging/kubernetes.sh' ;;
    systemd) minutes=15 tools=systemd command='sh tests/deploy/packaging/systemd.sh' ;;
    load-balancers) minutes=20 tools=load-balancers command='sh tests/deploy/load-balancers/run.sh' ;;
    rustfmt) minutes=5 command='cargo fmt --all --check' ;;
    clippy) minutes=30 command='cargo clippy --locked --workspace --all-targets -- -D warnings' ;;
    java) minutes=15 tools=lint command='sh tests/lint/java.sh' ;;
    python) minutes=15 tools=lint command='sh tests/lint/python.sh' ;;
    scripts) minutes=10 tools=lint command='sh tests/lint/scripts.sh' ;;
    examples) minutes=15 tools=lint command='sh tests/lint/examples.sh' ;;
    test-all-resumes) minutes=5 command='sh tests/support/test-all-test.sh' ;;
    deny) minutes=10 command='sh tests/lint/deny.sh' ;;
    doc) minutes=30 command='env RUSTDOCFLAGS=-Dwarnings cargo doc --locked --workspace --no-deps' ;;
    brokers-full) minutes=150 tools=brokers command='sh tests/clients/brokers/run.sh all' ;;
    pooler) minutes=45 tools=pooler command='sh tests/deploy/pooler/run.sh' ;;
    postgres18) minutes=60 command='sh tests/server/matrix.sh 18' ;;
    postgres-between) minutes=120 command='sh tests/server/matrix.sh 16 17' ;;
    schemathesis) minutes=60 tools=openapi command='sh tests/deploy/openapi/schemathesis.sh' ;;
    image) minutes=30 tools=image command='sh tests/deploy/packaging/image.sh' ;;
    dashboards) minutes=10 command='sh infra/grafana/check/schema.sh' ;;
    chaos) minutes=120 disk=yes command=${DEDUP_CHAOS_BIN:-target/debug/dedup-chaos} ;;
    faults) minutes=120 disk=yes command="${DEDUP_CHAOS_BIN:-target/debug/dedup-chaos} --seconds 4" ;;
    ha) minutes=30 tools=ha disk=yes command='sh tests/faults/chaos/ha.sh' ;;
    soak) minutes=1440 disk=yes command='sh tests/server/soak.sh' ;;
    python-speed) minutes=20 command='sh tests/clients/speed/run.sh python' ;;
    typescript-speed) minutes=20 command='sh tests/clients/speed/run.sh typescript' ;;
    proxy-speed) minutes=30 command='sh tests/clients/speed/run.sh proxy' ;;
    brokers-speed) minutes=40 tools=brokers command='sh tests/clients/brokers/run.sh speed' ;;
    spring-speed) minutes=60 tools=jvm command='sh tests/clients/jvm/run.sh shop.bench' ;;
    inbox-speed) minutes=60 tools=jvm command='sh tests/clients/jvm/run.sh shop.inbox_bench' ;;
    relay-speed) minutes=60 tools=jvm command='sh tests/clients/jvm/run.sh relay.bench' ;;
    *) echo "unknown suite '$1'; run 'make suites' to list them" >&2 && exit 2 ;;
    esac
    case $1 in
    *-speed) build=build disk=yes command="env DEDUP_BIN=target/release/dedup $command" ;;
    esac
}

# print_needs [--jobs N] SUITE... [-- ARGUMENT...]: prints the Make targets that the suites need, and
# `disk` if one needs a disk. The packages come first, so that sudo does not prompt after a long build.
print_needs() {
    packages='' others=''
    [ "${1:-}" != --jobs ] || shift 2
    for name; do
        [ "$name" != -- ] || break
        look_up "$name"
        for group in $tools; do packages="$packages tools-$group"; done
        others="$others $build ${disk:+disk}"
    done
    echo "$packages $others"
}
