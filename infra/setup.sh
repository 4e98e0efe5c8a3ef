#!/bin/sh
# Installs missing Debian or Ubuntu packages, using sudo if needed. Starts no system service:
# `dedup start` and the tests run their own servers. Debian's Java, Maven and Go are too old, so install those yourself.
#
#   sh infra/setup.sh [GROUP...]        (default: test)
#
#   run     building and running: Postgres, Redis, a C compiler, CA certificates and curl
#   test    run, plus the tools of `make test` and `make demo`
#   slow    test, plus the tools of `make test-slow`
#   all     the tools of `make test-all`
#   dist    the tools of `make dist` and `make manual`
#   lint, openapi, clients, console, monitoring, brokers, recipes, jvm, packaging, pooler, ha, image,
#   load-balancers, systemd: the tools of that suite
set -eu
PATH=$PATH:/usr/sbin

missing=''

need() {
    for package; do
        case "$missing " in *" $package "*) ;; *) missing="$missing $package" ;; esac
    done
}

has() { command -v "$1" >/dev/null 2>&1; }

# Adds the missing packages of each group to $missing.
check() {
    for group; do
        case $group in
        compiler)
            has cc || need gcc libc6-dev
            [ -s /etc/ssl/certs/ca-certificates.crt ] || need ca-certificates
            ;;
        venv) python3 -c 'import ensurepip' 2>/dev/null || need python3 python3-venv ;;
        mariadb) [ -f /usr/share/keyrings/debian-archive-keyring.gpg ] || need debian-archive-keyring ;;
        rabbitmq) [ -x /usr/lib/rabbitmq/bin/rabbitmq-server ] || need rabbitmq-server ;;
        run)
            check compiler
            ls /usr/lib/postgresql/*/bin/initdb >/dev/null 2>&1 || has initdb || need postgresql
            has redis-server || need redis-server
            has curl || need curl
            ;;
        test)
            check run
            has ps || need procps
            has ip || need iproute2
            has jq || need jq
            has openssl || need openssl
            has pgbouncer || need pgbouncer
            { has prometheus && has promtool; } || need prometheus
            ls /usr/lib/*/faketime/libfaketime.so.1 >/dev/null 2>&1 || need faketime
            /usr/bin/python3 -c 'import psycopg2' 2>/dev/null || need python3 python3-psycopg2
            ;;
        slow) check mariadb clients jvm console ;;
        all) check lint slow openapi monitoring brokers recipes packaging dist pooler ha image load-balancers systemd ;;
        dist)
            check venv
            has objcopy || need binutils
            ;;
        lint)
            check compiler venv
            has ps || need procps
            has shellcheck || need shellcheck
            ;;
        openapi) check venv ;;
        clients) check test venv ;;
        monitoring) check test venv ;;
        console)
            check test
            has chromium || need chromium
            ;;
        brokers)
            check test venv rabbitmq
            has nats-server || need nats-server
            ;;
        jvm) check test venv rabbitmq ;;
        recipes) check test venv ;;
        packaging)
            check test venv
            has git || need git
            has objdump || need binutils
            has man || need man-db
            has systemd-analyze || need systemd
            ;;
        pooler)
            check test venv
            [ -f /usr/share/java/postgresql.jar ] || need libpostgresql-jdbc-java
            ;;
        ha)
            check test
            has patroni || need patroni
            has etcd || need etcd-server
            has haproxy || need haproxy
            ;;
        load-balancers)
            check test venv
            has haproxy || need haproxy
            has nginx || need nginx
            ;;
        systemd)
            check packaging
            has systemd-nspawn || need systemd-container
            ;;
        image)
            check packaging
            for tool in buildah podman runc mmdebstrap; do has "$tool" || need "$tool"; done
            ;;
        *) echo "setup: unknown group '$group'; the groups are listed at the top of $0" >&2 && exit 2 ;;
        esac
    done
}

# A password prompt would suspend a background job. Fields 5 and 8 are this process's group and the
# terminal's foreground group.
can_prompt() { [ -t 0 ] && awk '{ exit $5 != $8 }' /proc/self/stat; }

if [ "${1:-}" = --packages ]; then
    # Re-executed through sudo, whose PATH would give a different list.
    missing=$2
else
    [ $# -gt 0 ] || set -- test
    check "$@"
fi
[ -n "$missing" ] || exit 0

if ! has apt-get; then
    echo "setup: apt-get is not available; install the equivalents of these Debian packages:$missing" >&2
    exit 1
fi
if [ "$(id -u)" -ne 0 ]; then
    echo "setup: missing packages:$missing" >&2
    if has sudo && { sudo -n true 2>/dev/null || can_prompt; }; then
        exec sudo sh "$0" --packages "$missing" </dev/null
    fi
    echo "setup: installing them needs root; run this as root: sh $0 $*" >&2
    exit 1
fi

echo "setup: installing$missing"
export DEBIAN_FRONTEND=noninteractive
apt_get() {
    timeout --foreground --verbose 1800 apt-get -q \
        -o Acquire::Retries=3 -o DPkg::Lock::Timeout=300 -o DPkg::Use-Pty=0 "$@" </dev/null
}
install_packages() { apt_get install -y --no-install-recommends "$@"; }

# Package scripts start no service while policy-rc.d exits with 101. An existing policy is kept.
policy=/usr/sbin/policy-rc.d
if [ ! -e "$policy" ]; then
    trap 'rm -f "$policy"' EXIT
    trap 'exit 1' INT TERM HUP
    printf '#!/bin/sh\nexit 101\n' >"$policy"
    chmod 755 "$policy"
fi

apt_get update
case " $missing " in
*' postgresql '*)
    # By default the package creates a cluster that starts at the next boot.
    install_packages postgresql-common
    conf=/etc/postgresql-common/createcluster.conf
    if grep -Eq '^[[:space:]]*#?[[:space:]]*create_main_cluster' "$conf" 2>/dev/null; then
        sed -Ei 's/^[[:space:]]*#?[[:space:]]*create_main_cluster.*/create_main_cluster = false/' "$conf"
    else
        echo 'create_main_cluster = false' >>"$conf"
    fi
    ;;
esac
# shellcheck disable=SC2086  # a list of words
install_packages $missing

# The policy does not apply at boot, so disable the services that were just installed.
for service in redis-server prometheus pgbouncer rabbitmq-server nats-server patroni etcd haproxy nginx; do
    case " $missing " in
    *" $service "*)
        if [ -d /run/systemd/system ]; then systemctl disable --now "$service" >/dev/null 2>&1 || :; fi
        ;;
    esac
done
