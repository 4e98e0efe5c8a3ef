#!/bin/sh
# The Debian package, built of target/debug/dedup or the executable in DEDUP_BIN: installed into a root folder of its own, looked at there, removed, purged.
# And the units: systemd finds nothing wrong with them, and little that they leave open. What cannot be done here is left out with a word.
set -eu
cd "$(dirname "$0")/../.."

left_out() { echo "package: left out: $1"; exit 0; }
fail() { echo "package: $1" >&2; exit 1; }
for tool in dpkg-deb strip objdump; do command -v "$tool" >/dev/null 2>&1 || left_out "there is no $tool"; done
[ "$(id -u)" = 0 ] || left_out 'dpkg installs as root only'

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
trap 'exit 1' INT TERM HUP
root=$work/root log=$work/log

# Packed in a moment: it is not kept.
package=$(DPKG_DEB_COMPRESSOR_TYPE=gzip DPKG_DEB_COMPRESSOR_LEVEL=1 sh infra/debian/build.sh "${DEDUP_BIN:-target/debug/dedup}" 2>/dev/null)

mkdir -p "$root/var/lib/dpkg/info" "$root/var/lib/dpkg/updates"
: >"$root/var/lib/dpkg/status"
# (An empty root has no libc6; and scripts run outside of it, as it has no shell either.)
in_root() { dpkg --root="$root" --log=/dev/null --force-depends --force-script-chrootless "$@" >"$log" 2>&1 || { cat "$log"; fail "dpkg $1"; }; }
files() { find "$root" -path "$root/var/lib/dpkg" -prune -o -type f -print; }

in_root --install "$package"
"$root/usr/bin/dedup" check-config --config "$root/etc/dedup/dedup.toml" >/dev/null || fail 'the configuration is not valid'
if command -v man >/dev/null 2>&1; then man -l "$root/usr/share/man/man1/dedup-serve.1.gz" | grep -q 'Serve one region' || fail 'the page of dedup serve'; fi
if command -v bash >/dev/null 2>&1; then bash -n "$root/usr/share/bash-completion/completions/dedup"; fi

sbom=$root/usr/share/doc/dedup/dedup.cdx.json
venv=$(sh tests/packaging/tools.sh) || venv=/usr
"$venv/bin/python3" tests/packaging/sbom.py "$sbom" "$root/usr/bin/dedup"

if command -v systemd-analyze >/dev/null 2>&1; then
    for unit in "$root"/usr/lib/systemd/system/*.service; do
        name=${unit##*/}
        # As an instance of its own name, with the program where it lies here.
        instance=$work/${name%.service}eu.service
        sed "s,=/usr/bin/,=$root/usr/bin/," "$unit" >"$instance"
        found=$(systemd-analyze verify --man=no "$instance" 2>&1 | grep -F "$work" || :)
        [ -z "$found" ] || fail "$name: $found"
        systemd-analyze security --offline=true --threshold=15 "$unit" >"$log" 2>&1 || { cat "$log"; fail "$name leaves too much open"; }
    done
else
    echo 'package: left out the units: there is no systemd-analyze'
fi

in_root --remove dedup
[ "$(files)" = "$root/etc/dedup/dedup.toml" ] || fail "left by its removal: $(files)"
in_root --purge dedup
[ -z "$(files)" ] || fail "left by its purge: $(files)"
echo "package: ${package##*/} installs, works, and leaves nothing"
