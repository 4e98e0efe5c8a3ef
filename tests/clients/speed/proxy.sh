#!/bin/sh
# Starts `dedup proxy`, Restate and their backend, and runs proxy.mjs. run.sh describes the arguments.
set -eu
cd "$(dirname "$0")/../../.."
. tests/support/lib.sh

use_node || skip_suite 'Node.js 26 or newer is not installed'
# Restate reports its use unless this is set. Its only install script does the same.
export DO_NOT_TRACK=1
packages=$PWD/target/clients/restate-npm
npm_install "$packages" --ignore-scripts @restatedev/restate-server@1.8.1 @restatedev/restate-sdk@1.18.4 ||
    skip_suite 'Restate could not be installed'
make_work_dir

backend=127.0.0.1:$(free_port) deployment=127.0.0.1:$(free_port)
spawn "$work/backend.log" NODE_PATH="$packages/node_modules" RESTATE_LOGGING=WARN \
    node tests/clients/speed/proxy-backend.mjs "${backend#*:}" "${deployment#*:}"
wait_until_ready grep -q '^Ready' "$work/backend.log"

# Restate flushes its log to disk by default. npm's launcher is left out, so that $pid is the server.
ingress=127.0.0.1:$(free_port) admin=127.0.0.1:$(free_port)
spawn "$work/restate.log" RESTATE_INGRESS__BIND_ADDRESS="$ingress" RESTATE_ADMIN__BIND_ADDRESS="$admin" \
    "$packages/node_modules/@restatedev/restate-server-$(node -p 'os.platform() + "-" + os.arch()')/bin/restate-server" \
    --base-dir "$work/restate" --listen-mode tcp --bind-ip 127.0.0.1 --bind-port "$(free_port)" \
    --advertised-host 127.0.0.1 --log-filter warn --no-logo
wait_until_ready curl -fs -o /dev/null --max-time 10 "http://$admin/deployments" --json "{\"uri\": \"http://$deployment\"}"

start_dedup 127.0.0.1:0
proxy=127.0.0.1:$(free_port)
spawn "$work/proxy.log" "$DEDUP_BIN" proxy --url "http://$address" --upstream "http://$backend" --topic default \
    --no-caller --require-key --listen "$proxy" --admin-listen 127.0.0.1:0 --drain-ms 0 --ready-file "$work/proxy.json"
wait_until_ready test -s "$work/proxy.json"

within 1080 node tests/clients/speed/proxy.mjs "http://$proxy" "http://$ingress" "http://$backend" "$@"
