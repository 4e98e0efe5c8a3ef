#!/bin/sh
# Prints the suites of each group, one per line. The Makefile, CI and the GitHub workflow all read this file.
#
#   sh tests/support/groups.sh GROUP...
#
# Without a group, it prints the overview of `make suites`.
set -eu

# In the groups that run several suites at a time, the longest come first, so that both cores stay busy until the end.
print_group() {
    case $1 in
    quick-lints) echo java rustfmt scripts python examples test-all-resumes ;;
    lints) print_group quick-lints && echo clippy deny ;;

    # Some of their tests depend on real timeouts, so no other suite runs beside them.
    server) echo rust rust-slow console ;;
    ci-concurrent) echo conformance model go typescript last-release jvm-unit held-race ;;

    extended-concurrent)
        echo python-client java-client spring-differential spring payments relay dist recipes brokers python-versions spring-traced operator manual
        echo differential monitoring shop spring-old-boot spring-mariadb typescript-runtimes go-libraries kubernetes generated-clients
        echo charts compose openapi dashboards
        ;;
    # These run Cargo, or depend on real timeouts.
    extended-exclusive)
        echo doc upgrade install postgres18 pooler differential-pairs spring-pairs survival schemathesis image
        echo load-balancers systemd payments-full rocketmq-example
        ;;
    faults) echo faults ha ;;

    tests) print_groups server ci-concurrent extended-concurrent extended-exclusive faults ;;
    # Benchmarks, long repetitions, other selections of the tests above, and versions between the oldest and the newest.
    on-demand)
        echo python-speed typescript-speed proxy-speed brokers-speed spring-speed inbox-speed relay-speed
        echo brokers-full soak chaos jvm postgres-between spring-boot3 spring-boot3-pairs
        ;;
    *) echo "unknown group '$1'; the groups are listed in $0" >&2 && exit 2 ;;
    esac
}

print_groups() { for group; do print_group "$group"; done; }

# print_section TITLE: prints the suites on standard input in alphabetical order.
print_section() {
    echo "$1:"
    tr ' ' '\n' | sort | paste -sd ' ' | fold -s -w 96 | sed 's/^/  /; s/ $//'
}

if [ $# = 0 ]; then
    printf 'Usage: make suites ARGS="NAME... [-- SUITE_ARGS]"\n\n'
    print_group lints | print_section Lints
    print_groups server ci-concurrent | print_section 'Tests of .ci/run'
    print_groups extended-concurrent extended-exclusive faults | print_section 'Further tests of make test-all'
    print_group on-demand | print_section 'On demand'
    printf '\ntests/support/suites.sh names the script of each suite, and tests/README.md says which to run.\n'
    exit
fi

suites=$(print_groups "$@")
echo "$suites" | tr ' ' '\n'
