#!/usr/bin/env bash
# Builds what is published, into target/dist: an archive, a Debian package if dpkg-deb is there, and their checksums.
# Usage: scripts/release.sh [optimized|release]. The profile `release` builds much sooner, and gives a slightly slower program.
# On Linux, the program must run on glibc 2.28, and building it needs micromamba. HOST_GLIBC=1 lifts both requirements.
# $XCRON may name a program that is built already. Runs from any directory.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
umask 022
source scripts/glibc.sh

profile=${1:-optimized}
case $#:$profile in
[01]:optimized | 1:release) ;;
*) echo 'usage: scripts/release.sh [optimized|release]' >&2 && exit 2 ;;
esac

system=linux
if [ "$(uname -s)" = Darwin ]; then
    system=macos
    # scripts/optimize.sh needs Linux.
    profile=release
fi
needs_old_glibc() { [ $system = linux ] && [ "${HOST_GLIBC:-}" != 1 ]; }

if needs_old_glibc && [ -z "${XCRON:-}" ]; then use_old_glibc; fi
if [ -n "${XCRON:-}" ]; then
    :
elif [ "$profile" = release ]; then
    cargo build --locked --release --features otel
elif command -v "${LLVM_PROFDATA:-$(rustc --print target-libdir)/../bin/llvm-profdata}" >/dev/null; then
    scripts/optimize.sh --features otel
else
    echo "warning: building without profile-guided optimization; for a faster program, run 'rustup component add llvm-tools'" >&2
    cargo build --locked --profile optimized --features otel
fi
program=${XCRON:-${CARGO_TARGET_DIR:-target}/$profile/xcron}
if needs_old_glibc; then check_old_glibc "$program"; fi

version=$("$program" --version | cut -d ' ' -f 2)
name=xcron-$version-$(uname -m)-$system
SOURCE_DATE_EPOCH=$(git log -1 --format=%ct)
export SOURCE_DATE_EPOCH
stage=$(mktemp -d)
trap 'rm -rf "$stage"' EXIT
rm -rf target/dist
mkdir -p target/dist

pages() {
    mkdir -p "$1"
    tar -cf - README.md LICENSE doc scripts/deploy src/client/README.md src/client/examples |
        tar -xf - --no-same-owner --no-same-permissions -C "$1"
}

# The package neither starts nor restarts the node. A first start without settings would found a cluster of its own, and nodes must be
# restarted one at a time.
debian() {
    local root=$stage/debian libc
    install -D "$stage/$name/xcron" "$root/usr/bin/xcron"
    install -D -m 644 scripts/deploy/xcron.service "$root/lib/systemd/system/xcron.service"
    install -m 644 scripts/deploy/xcron-{backup.service,backup.timer,follow.service,worker@.service} "$root/lib/systemd/system"
    install -D -m 644 scripts/deploy/xcron.toml "$root/etc/xcron/xcron.toml"
    mkdir -p "$root"/{DEBIAN,usr/share/man/man1,usr/share/bash-completion/completions}
    "$program" man "$root/usr/share/man/man1" >/dev/null
    "$program" completion bash >"$root/usr/share/bash-completion/completions/xcron"
    pages "$root/usr/share/doc/xcron"
    libc=$(required_glibc "$program")
    echo /etc/xcron/xcron.toml >"$root/DEBIAN/conffiles"
    cat >"$root/DEBIAN/control" <<END
Package: xcron
Version: $version
Architecture: $(dpkg --print-architecture)
Maintainer: The xcron developers
Depends: libc6 (>= $libc), libgcc-s1 | libgcc1, ca-certificates, passwd
Description: timer service that calls HTTP endpoints when they are due
END
    cat >"$root/DEBIAN/postinst" <<'END'
#!/bin/sh -e
getent passwd xcron >/dev/null || useradd --system --home-dir /var/lib/xcron --shell /usr/sbin/nologin xcron
install -d -o xcron -g xcron -m 700 /var/lib/xcron
[ ! -d /run/systemd/system ] || systemctl daemon-reload
END
    cat >"$root/DEBIAN/prerm" <<'END'
#!/bin/sh -e
[ "$1" != remove ] || [ ! -d /run/systemd/system ] || systemctl disable --now xcron xcron-backup.timer xcron-follow
END
    chmod +x "$root"/DEBIAN/{postinst,prerm}
    dpkg-deb --root-owner-group -Zgzip --build "$root" target/dist >/dev/null
}

pages "$stage/$name"
install -s "$program" "$stage/$name/xcron"
if [ $system = macos ]; then
    tar -C "$stage" -czf "target/dist/$name.tar.gz" "$name"
    (cd target/dist && shasum -a 256 xcron* | tee SHA256SUMS)
    exit
fi
tar -C "$stage" --sort=name --owner=0 --group=0 --mtime="@$SOURCE_DATE_EPOCH" -czf "target/dist/$name.tar.gz" "$name"
if command -v dpkg-deb >/dev/null; then debian; else echo 'NOT RUN: the Debian package needs dpkg-deb' >&2; fi
cd target/dist
sha256sum xcron* | tee SHA256SUMS
