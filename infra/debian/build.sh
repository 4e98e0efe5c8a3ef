#!/bin/sh
# Packages an executable as DIRECTORY/dedup_VERSION_ARCHITECTURE.deb and prints that path.
#
#   sh infra/debian/build.sh [EXECUTABLE [DIRECTORY]]    (default: target/packaged/dedup target/package)
set -eu
cd "$(dirname "$0")/../.."

program=${1:-target/packaged/dedup}
out=${2:-target/package}
[ -x "$program" ] || { echo "package: $program not found; run make package" >&2; exit 1; }
version=$("$program" --version | cut -d ' ' -f 2)
architecture=$(dpkg --print-architecture)

mkdir -p "$out"
root=$(mktemp -d "$out/root.XXXXXX")
trap 'rm -rf "$root"' EXIT
trap 'exit 1' INT TERM HUP
chmod 755 "$root"

# file MODE FROM TO
file() { install -D -m "$1" "$2" "$root/$3"; }

file 755 "$program" usr/bin/dedup
# Keep function names for panic backtraces.
strip --strip-debug "$root/usr/bin/dedup"
file 644 infra/dedup.toml etc/dedup/dedup.toml
for unit in infra/systemd/*.service; do file 644 "$unit" "usr/lib/systemd/system/${unit##*/}"; done

"$program" man --to "$root/usr/share/man/man1"
gzip -9n "$root"/usr/share/man/man1/*
"$program" completions bash >"$root/bash" && file 644 "$root/bash" usr/share/bash-completion/completions/dedup
"$program" completions zsh >"$root/zsh" && file 644 "$root/zsh" usr/share/zsh/vendor-completions/_dedup
"$program" completions fish >"$root/fish" && file 644 "$root/fish" usr/share/fish/vendor_completions.d/dedup.fish
rm "$root/bash" "$root/zsh" "$root/fish"

documents=usr/share/doc/dedup
file 644 LICENSE "$documents/copyright"
python3 infra/sbom.py >"$root/sbom" && file 644 "$root/sbom" "$documents/dedup.cdx.json" && rm "$root/sbom"
file 644 CHANGELOG.md "$documents/CHANGELOG.md" && gzip -9n "$root/$documents/CHANGELOG.md"
for example in infra/prometheus/dedup.rules.yml infra/prometheus/dedup.alerts.yml infra/grafana/dashboards/*.json \
    infra/load-balancers/*; do
    file 644 "$example" "$documents/examples/${example##*/}"
done

libc=$(objdump -T "$root/usr/bin/dedup" | grep -o 'GLIBC_[0-9.]*' | sort -uV | tail -n 1)
for script in postinst prerm postrm; do file 755 "infra/debian/$script" "DEBIAN/$script"; done
(cd "$root" && find etc -type f | sed 's,^,/,') >"$root/DEBIAN/conffiles"
(cd "$root" && find usr -type f -exec md5sum {} +) >"$root/DEBIAN/md5sums"
sed -e "s/@VERSION@/$version/" -e "s/@ARCHITECTURE@/$architecture/" -e "s/@LIBC@/${libc#GLIBC_}/" \
    -e "s/@SIZE@/$(du -sk --exclude=DEBIAN "$root" | cut -f 1)/" infra/debian/control >"$root/DEBIAN/control"

dpkg-deb --root-owner-group --build "$root" "$out" >&2
echo "$out/dedup_${version}_$architecture.deb"
