#!/usr/bin/env bash
# Runs the files of scripts/deploy, as root, in a network of their own: tests/deployed. doc/design/contributing.md lists the tools.
# Usage: scripts/deployed.sh PROGRAM [PYTEST OPTION...]
set -euo pipefail
XCRON=$(realpath -e "${1:?usage: scripts/deployed.sh PROGRAM [PYTEST OPTION...]}")
shift
cd "$(dirname "${BASH_SOURCE[0]}")/.."
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
export XCRON DEPLOYED=$target/deployed PATH=$PATH:/usr/sbin PYTHONPATH=$PWD/scripts

[ "$EUID" = 0 ] || { echo 'NOT RUN: the deployment files need root' && exit; }
for tool in debootstrap systemd-nspawn buildah podman etcd kube-apiserver kube-controller-manager kubectl helm docker-compose minio \
    oauth2-proxy nginx npm "$target/sdk-python/venv/bin/python"; do
    command -v "$tool" >/dev/null || { echo "NOT RUN: the deployment files need $tool" && exit; }
done
mkdir -p "$DEPLOYED"
if [ ! -d "$DEPLOYED/debian" ]; then
    rm -rf "$DEPLOYED/unfinished"
    unshare -m debootstrap --variant=minbase --include=systemd,systemd-sysv,dbus,ca-certificates,passwd bookworm "$DEPLOYED/unfinished"
    mv "$DEPLOYED/unfinished" "$DEPLOYED/debian"
fi
[ -d "$DEPLOYED/node_modules/oidc-provider" ] || npm install --prefix "$DEPLOYED" --loglevel error --ignore-scripts oidc-provider@9

unset XCRON_API XCRON_TOKEN XCRON_NAMESPACE {http,https}_proxy {HTTP,HTTPS}_PROXY
# All processes end with the namespace.
unshare --net --mount --pid --kill-child --mount-proc "$target/sdk-python/venv/bin/python" -B -m pytest -q -p no:cacheprovider \
    --tb=short tests/deployed "$@"
