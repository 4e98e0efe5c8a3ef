# shellcheck shell=sh
# Functions shared by the test scripts. Source this file from the repository root.

# Exit status of a suite that was skipped entirely, as in Automake.
SKIP_STATUS=77

DEDUP_BIN=$(realpath -m "${DEDUP_BIN:-target/debug/dedup}")
# Debian installs pgbouncer and nats-server outside a normal user's PATH.
export DEDUP_BIN PATH="$PATH:/usr/sbin"
# Keep bytecode out of the checkout.
[ -n "${PYTHONPYCACHEPREFIX:-}" ] || export PYTHONDONTWRITEBYTECODE=1
# Maven and the test JVMs that it starts (argLine) exit too soon to repay much compilation.
export MAVEN_OPTS="-XX:TieredStopAtLevel=1 -XX:CompileThresholdScaling=4 -XX:MetaspaceSize=192m \
-DargLine=-XX:TieredStopAtLevel=1 ${MAVEN_OPTS:-}"

has() { command -v "$1" >/dev/null 2>&1; }

fail() {
    echo "error: $*" >&2
    exit 1
}

# skip REASON: records that a check cannot run on this machine. Fails the suite if CI is set.
skip() {
    [ -z "${CI:-}" ] || fail "$* (skipping is not allowed when CI is set)"
    echo "skipped: $*" >&2
    [ -z "${TEST_SKIPS_FILE:-}" ] || echo "$*" >>"$TEST_SKIPS_FILE"
}

# skip_suite REASON: like skip, but also ends the suite.
skip_suite() {
    skip "$@"
    exit "$SKIP_STATUS"
}

# within SECONDS COMMAND...: runs a command with a deadline.
# --foreground keeps it in the suite's process group, where Ctrl-C reaches it.
within() { timeout --foreground --verbose --kill-after 10 "$@"; }

# quietly SECONDS COMMAND...: like within, but prints the output only if the command fails.
quietly() (
    output=$(mktemp)
    trap 'rm -f "$output"' EXIT
    within "$@" >"$output" 2>&1 && exit
    cat "$output" >&2
    shift
    fail "command failed: $*"
)

# wait_until SECONDS COMMAND...: polls until the command succeeds. Returns 1 at the deadline.
wait_until() {
    wait_deadline=$(($(date +%s) + $1))
    shift
    until "$@"; do
        [ "$(date +%s)" -lt "$wait_deadline" ] || return 1
        sleep 0.1
    done
}

# Outside the ephemeral range, where any connection could take a port before its server binds it.
free_port() {
    python3 -c '
import contextlib, random, socket
for port in random.sample(range(7_000, 10_000), 3_000):
    with contextlib.suppress(OSError), socket.create_server(("127.0.0.1", port)):
        print(port)
        break'
}

# Background processes

spawned=''

# spawn LOG COMMAND...: starts a background process, sets $pid, and stops the process on exit.
# The shell makes background commands ignore SIGINT and SIGQUIT; env undoes that.
spawn() {
    spawn_log=$1
    shift
    : >"$spawn_log"
    env --default-signal "$@" </dev/null >>"$spawn_log" 2>&1 &
    pid=$!
    spawned="$pid $spawned"
}

has_exited() { ! kill -0 "$1" 2>/dev/null; }

# reap SECONDS PID: returns the exit status of a spawned process. Kills it at the deadline.
reap() {
    if ! wait_until "$1" has_exited "$2"; then
        echo "error: process $2 did not exit within $1 s" >&2
        kill -s KILL "$2" 2>/dev/null || :
    fi
    spawned=$(echo "$spawned" | sed "s/\\b$2 //")
    wait "$2"
}

# stop PID [SIGNAL]: signals a spawned process (default: TERM) and returns its exit status.
stop() {
    kill -s "${2:-TERM}" "$1" 2>/dev/null || :
    reap 60 "$1"
}

# wait_until_ready COMMAND...: waits for the last spawned process to satisfy the command.
# Fails the suite and prints the log if the process exits or takes too long.
wait_until_ready() {
    wait_until 120 is_ready_or_exited "$@" && ! has_exited "$pid" && return
    cat "$spawn_log" >&2
    fail 'the server did not become ready; its log is above'
}

is_ready_or_exited() { "$@" || has_exited "$pid"; }

# start_demo READY_FILE OPTION...: starts `dedup demo` and logs to demo.log next to the ready file.
start_demo() {
    rm -f "$1"
    spawn "$(dirname "$1")/demo.log" "$DEDUP_BIN" demo --ready-file "$@"
    wait_until_ready test -s "$1"
}

# Temporary directory

work=''

# Sets $work to a directory that is deleted on exit. Servers that drop root privileges can enter it.
make_work_dir() {
    work=$(mktemp -d -t dedup-test.XXXXXXXX)
    chmod 755 "$work"
}

clean_up() {
    trap '' INT TERM HUP
    for pid in $spawned; do stop "$pid" || :; done
    [ -z "$work" ] || rm -rf "$work"
}
trap clean_up EXIT
trap 'exit 1' INT TERM HUP

# Tool installation

# apt_install GROUP: installs a group of infra/setup.sh if possible. Callers then check for each tool.
apt_install() { sh infra/setup.sh "$1" || :; }

# install_once DIRECTORY COMMAND...: runs the command unless it has already succeeded for the directory.
install_once() (
    stamp=$1/.installed
    shift
    grep -qsxF -- "$*" "$stamp" && exit
    quietly 400 "$@" && echo "$*" >>"$stamp"
)

# pip_install VENV ARGUMENT...: creates the virtual environment if needed and installs into it.
pip_install() (
    venv=$1
    shift
    if [ -n "${TEST_UV:-}" ]; then
        # The suites still install the project's own package with pip, as users do.
        "$venv/bin/pip" --version >/dev/null 2>&1 || { rm -rf "$venv" && quietly 120 "$TEST_UV" venv "$venv"; } || exit
        install_once "$venv" "$TEST_UV" pip install --python "$venv" pip==26.3.1 "$@"
        exit
    fi
    # A virtual environment stops working when the checkout is moved.
    "$venv/bin/pip" --version >/dev/null 2>&1 || quietly 120 python3 -m venv --clear "$venv" || exit
    install_once "$venv" "$venv/bin/pip" install --disable-pip-version-check "$@"
)

# npm_install DIRECTORY PACKAGE...: installs into DIRECTORY/node_modules.
npm_install() {
    install_once "$1/node_modules" npm install --no-fund --no-audit --no-save --prefix "$@"
}

# build_typescript_client: builds its dist directory unless that is current. Suites may call it at the same time.
build_typescript_client() (
    cd shared/client-typescript || exit
    exec 9<package.json && flock 9 || exit
    [ -n "$(find node_modules/.package-lock.json -newer package-lock.json 2>/dev/null)" ] ||
        quietly 600 npm ci --no-fund --no-audit || exit
    [ -e dist/index.d.ts ] && [ -z "$(find src ./*.json build.mjs -newer dist/index.d.ts)" ] && exit
    quietly 600 npm run build
)

# conda_install NAME PACKAGE=VERSION [OPTION]: installs from conda-forge and prints the bin directory.
conda_install() (
    prefix=$PWD/target/conda/$1
    client=$(command -v micromamba || command -v mamba || command -v conda) ||
        fail "installing $2 requires micromamba, mamba or conda"
    # Suites that run side by side may need the same tool.
    mkdir -p "${prefix%/*}" && exec 9>"$prefix.lock" && flock 9 || exit
    if ! grep -qsxF "$2" "$prefix/.installed"; then
        rm -rf "$prefix"
        quietly 400 "$client" create --yes --prefix "$prefix" --override-channels --channel conda-forge ${3:+"$3"} "$2" || exit
        echo "$2" >"$prefix/.installed"
    fi
    echo "$prefix/bin"
)

# mysql_install: exports MYSQLD, the path of a MySQL server. Installs one unless MYSQLD is already set.
mysql_install() {
    if [ -z "${MYSQLD:-}" ]; then
        mysql_bin=$(conda_install mysql mysql-server=9.6.0) || return
        MYSQLD=$mysql_bin/mysqld
    fi
    export MYSQLD
}

# use_go: puts Go 1.26 or newer on PATH. Debian 12's is too old for the linters and the examples.
use_go() {
    go version 2>/dev/null | awk -F '[. ]' '$4 >= 26 { found = 1 } END { exit !found }' && return
    go_bin=$(conda_install go go-nocgo=1.26) || return
    PATH=$go_bin:$PATH
}

# go_lint DIRECTORY: checks a Go module with gofmt, go vet and staticcheck. Call use_go first.
go_lint() (
    staticcheck_bin=$(conda_install staticcheck staticcheck=2026.1) || exit
    cd "$1" || exit
    unformatted=$(gofmt -l .) || exit
    [ -z "$unformatted" ] || fail "run gofmt -w in $1 on: $unformatted"
    quietly 600 go vet ./... && quietly 600 "$staticcheck_bin/staticcheck" ./...
)

# use_node: puts Node.js 20.19 or newer, which ESLint needs, and npm on PATH.
use_node() {
    has npm && node --version | awk -F '[v.]' '$2 * 100 + $3 >= 2019 { found = 1 } END { exit !found }' && return
    node_bin=$(conda_install node nodejs=22) || return
    PATH=$node_bin:$PATH
}
