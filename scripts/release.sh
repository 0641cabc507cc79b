#!/usr/bin/env bash
# Builds what is published, into target/dist: an archive, a Debian package if dpkg-deb is there, and their checksums.
# $XCRON may name a program that is built already. Runs from any directory.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
umask 022

if [ -n "${XCRON:-}" ]; then
    :
elif command -v "${LLVM_PROFDATA:-$(rustc --print target-libdir)/../bin/llvm-profdata}" >/dev/null; then
    scripts/optimize.sh --features otel
else
    echo "warning: building without profile-guided optimization; for a faster program, run 'rustup component add llvm-tools'" >&2
    # Even an empty RUSTFLAGS replaces the flags of .cargo/config.toml, which give up some speed for a shorter build.
    RUSTFLAGS=${RUSTFLAGS-} cargo build --locked --profile optimized --features otel
fi
program=${XCRON:-${CARGO_TARGET_DIR:-target}/optimized/xcron}
version=$("$program" --version | cut -d ' ' -f 2)
name=xcron-$version-$(uname -m)-linux
SOURCE_DATE_EPOCH=$(git log -1 --format=%ct)
export SOURCE_DATE_EPOCH
stage=$(mktemp -d)
trap 'rm -rf "$stage"' EXIT
rm -rf target/dist
mkdir -p target/dist

pages() {
    mkdir -p "$1"
    cp -r --parents README.md LICENSE doc scripts/deploy src/client/README.md src/client/examples "$1"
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
    libc=$(objdump -T "$program" | grep -o 'GLIBC_[0-9.]*' | cut -d _ -f 2 | sort -V | tail -1)
    echo /etc/xcron/xcron.toml >"$root/DEBIAN/conffiles"
    cat >"$root/DEBIAN/control" <<END
Package: xcron
Version: $version
Architecture: $(dpkg --print-architecture)
Maintainer: The xcron developers
Depends: libc6 (>= $libc), libgcc-s1, ca-certificates, passwd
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
tar -C "$stage" --sort=name --owner=0 --group=0 --mtime="@$SOURCE_DATE_EPOCH" -czf "target/dist/$name.tar.gz" "$name"
if command -v dpkg-deb >/dev/null; then debian; else echo 'NOT RUN: the Debian package needs dpkg-deb' >&2; fi
cd target/dist
sha256sum xcron* | tee SHA256SUMS
