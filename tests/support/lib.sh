# shellcheck shell=sh
# Functions shared by the test scripts. Source this file from the repository root.

# Exit status of a suite that was skipped entirely, as in Automake.
SKIP_STATUS=77
REPOSITORY=$PWD

DEDUP_BIN=$(realpath -m "${DEDUP_BIN:-target/debug/dedup}")
# Debian installs pgbouncer and nats-server outside a normal user's PATH.
export DEDUP_BIN PATH="$PATH:/usr/sbin"
# Keep bytecode out of the source directories. use_python caches it in target/pycache.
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

# free_port: prints a loopback port that no other test receives until this script exits.
free_port() { python3 -I "$REPOSITORY/tests/support/testkit/ports.py" $$; }

# clean_commit: prints the checkout's commit, or nothing if the tree has changes or is not a Git checkout.
clean_commit() {
    if changes=$(git status --porcelain 2>/dev/null) && [ -z "$changes" ]; then git rev-parse HEAD; fi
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

# start_dedup ADDRESS: runs `dedup start` in $work/dedup and logs to $work/dedup.log.
# Sets $address to the HOST:PORT that it bound. Pass 127.0.0.1:0 for a free port.
# The timeouts are long, so that they do not expire on a busy machine.
start_dedup() {
    spawn "${work:?}/dedup.log" env -u DEDUP_POSTGRES_URL -u DEDUP_REDIS_URL DEDUP_DRAIN_MS=0 DEDUP_TEST_TIMEOUT_MS=10000 \
        DEDUP_REQUEST_DEADLINE_MS=60000 DEDUP_LIMITS__HEADER_TIMEOUT_MS=60000 DEDUP_REDIS__TIMEOUT_MS=1000 \
        "$DEDUP_BIN" start --data-dir "$work/dedup" --listen "$1"
    wait_until_ready grep -q '^Ready' "$spawn_log"
    # shellcheck disable=SC2034  # read by the caller
    address=$(sed -n 's|.*Region main: .*http://||p' "$spawn_log")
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

# Tool installation. Suites may call these functions at the same time.

# lock NAME: waits for an exclusive lock, and holds it until the calling subshell exits.
lock() { mkdir -p "$REPOSITORY/target/locks" && exec 9>"$REPOSITORY/target/locks/$1" && flock 9; }

# apt_install GROUP: installs a group of infra/setup.sh if possible. Callers then check for each tool.
apt_install() { (lock apt && sh infra/setup.sh "$1") || :; }

# when_changed STAMP_FILE KEY COMMAND...: runs the command unless its last run succeeded with this key.
when_changed() (
    stamp=$(realpath -m "$1") key=$2
    shift 2
    lock "$(echo "$stamp" | cksum | tr ' ' -)" || exit
    [ "$(cat "$stamp" 2>/dev/null)" != "$key" ] || exit 0
    rm -f "$stamp"
    ("$@") && printf '%s\n' "$key" >"$stamp"
)

# use_uv: sets $uv to the path of uv, which installs Python packages ten times faster than pip.
use_uv() {
    uv=$REPOSITORY/target/uv/bin/uv
    when_changed "$REPOSITORY/target/uv/.installed" "$UV_REQUIREMENT" install_uv
}

UV_REQUIREMENT=uv==0.14.1

install_uv() {
    cd "$REPOSITORY" && apt_install venv && python=$(find_python) &&
        quietly 400 "$python" -m venv --clear target/uv &&
        quietly 400 target/uv/bin/pip install "$UV_REQUIREMENT"
}

# use_python: puts the shared virtual environment first on PATH. It holds the packages of
# requirements.txt, testkit and the Python client.
use_python() {
    use_uv && update_python_environment || return
    export PATH="$REPOSITORY/target/python/bin:$PATH" PYTHONPYCACHEPREFIX="$REPOSITORY/target/pycache"
    unset PYTHONDONTWRITEBYTECODE
}

update_python_environment() (
    cd "$REPOSITORY" && lock python || exit
    venv=$PWD/target/python
    requirements=$(cksum tests/support/requirements.txt)
    client=$(cd shared/client-python && find pyproject.toml README.md src -type f ! -name '*.pyc' -exec cksum {} + | sort)
    # A virtual environment stops working when the checkout moves or Python is upgraded.
    python=$(find_python) &&
        when_changed "$venv/.created" "$venv $python" create_python_environment "$venv" "$python" &&
        when_changed "$venv/.requirements" "$requirements" \
            quietly 900 "$uv" pip sync --python "$venv" tests/support/requirements.txt || exit
    # Test the client as users get it: as a wheel that pip installs. `uv pip sync` removes it.
    when_changed "$venv/.client" "$requirements $client" \
        quietly 400 "$venv/bin/pip" install --no-deps --no-build-isolation --force-reinstall ./shared/client-python
)

# find_python: prints the path of the interpreter that .python-version names. Installs it unless it is on PATH.
find_python() (
    version=$(cat "$REPOSITORY/.python-version") || exit
    "python$version" -c 'import os, sys; print(os.path.realpath(sys.executable))' 2>/dev/null && exit
    python_bin=$(conda_install python "python=$version") && echo "$python_bin/python$version"
)

# create_python_environment DIRECTORY INTERPRETER
create_python_environment() {
    rm -rf "$1" && quietly 120 "$uv" venv --python "$2" "$1" &&
        echo "$REPOSITORY/tests/support" >"$(echo "$1"/lib/python*/site-packages)/testkit.pth"
}

# npm_install DIRECTORY PACKAGE...: installs into DIRECTORY/node_modules.
npm_install() {
    when_changed "$1/node_modules/.installed" "$*" quietly 900 npm install --no-fund --no-audit --no-save --prefix "$@"
}

# build_typescript_client: builds its dist directory unless that is current.
build_typescript_client() (
    cd "$REPOSITORY/shared/client-typescript" && lock typescript || exit
    [ -n "$(find node_modules/.package-lock.json -newer package-lock.json 2>/dev/null)" ] ||
        quietly 600 npm ci --no-fund --no-audit || exit
    [ -e dist/index.d.ts ] && [ -z "$(find src ./*.json build.mjs -newer dist/index.d.ts)" ] && exit
    quietly 600 npm run build
)

# conda_install NAME PACKAGE=VERSION [OPTION]: installs from conda-forge and prints the bin directory.
conda_install() (
    prefix=$REPOSITORY/target/conda/$1
    shift
    when_changed "$prefix/.installed" "$1" create_conda_environment "$prefix" "$@" && echo "$prefix/bin"
)

create_conda_environment() (
    directory=$1
    shift
    client=$(command -v micromamba || command -v mamba || command -v conda) ||
        fail "installing $1 requires micromamba, mamba or conda"
    # All environments share one package cache.
    lock conda && rm -rf "$directory" &&
        quietly 900 "$client" create --yes --prefix "$directory" --override-channels --channel conda-forge "$@"
)

# mysql_install: exports MYSQLD, the path of a MySQL server. Installs one unless MYSQLD is already set.
mysql_install() {
    if [ -z "${MYSQLD:-}" ]; then
        mysql_bin=$(conda_install mysql mysql-server=9.6.0) || return
        MYSQLD=$mysql_bin/mysqld
    fi
    export MYSQLD
}

# mariadb_install: exports MARIADBD, the path of a MariaDB server. Installs one unless MARIADBD is already set.
mariadb_install() {
    if [ -z "${MARIADBD:-}" ]; then
        apt_install mariadb
        when_changed "$REPOSITORY/target/mariadb/.installed" "$(cksum <"$REPOSITORY/tests/support/install-mariadb.sh")" \
            quietly 900 sh "$REPOSITORY/tests/support/install-mariadb.sh" "$REPOSITORY/target/mariadb" || return
        MARIADBD=$REPOSITORY/target/mariadb/usr/bin/mariadbd
    fi
    export MARIADBD
}

# use_go: configures Go for the tests. Returns 1 unless Go 1.27 or newer is on PATH.
# shellcheck disable=SC2089,SC2090  # Go parses the quotes in GOFLAGS
use_go() {
    go version 2>/dev/null | awk -F '[. ]' '$4 >= 27 { found = 1 } END { exit !found }' || return
    # All suites use the same settings, because Go compiles the standard library again for each.
    # These halve its CPU time: no debug information, no inlining, and less garbage collection.
    GOFLAGS="'-gcflags=all=-dwarf=false -l' -ldflags=-w $(go env GOFLAGS)"
    export GOFLAGS GOGC=400 CGO_ENABLED=0
}

# go_lint DIRECTORY: checks a Go module with gofmt, go vet and staticcheck. Call use_go first.
go_lint() (
    # staticcheck cannot read code that is newer than the Go that compiled it, so build it here.
    staticcheck=honnef.co/go/tools/cmd/staticcheck@v0.8.2 staticcheck_bin=$REPOSITORY/target/staticcheck
    when_changed "$staticcheck_bin/.installed" "$staticcheck $(go env GOVERSION)" \
        quietly 600 env GOBIN="$staticcheck_bin" go install "$staticcheck" || exit
    cd "$1" || exit
    unformatted=$(gofmt -l .) || exit
    [ -z "$unformatted" ] || fail "run gofmt -w in $1 on: $unformatted"
    quietly 600 go vet ./... && quietly 600 "$staticcheck_bin/staticcheck" ./...
)

# use_node: puts Node.js 26 or newer and npm on PATH.
use_node() {
    has npm && node --version | awk -F '[v.]' '$2 >= 26 { found = 1 } END { exit !found }' && return
    node_bin=$(conda_install node nodejs=26) || return
    PATH=$node_bin:$PATH
}
