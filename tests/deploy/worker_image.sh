#!/usr/bin/env bash
# Builds the worker image from the context FOLDER/image, and leaves its files in FOLDER/worker-image:  worker_image.sh FOLDER
# No registry is asked: the base is the same Debian from debootstrap, kept in target/ci-tools. Needs root, buildah and debootstrap.
set -euo pipefail
ROOT=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
FOLDER=${1:?name a folder}
FILE=$ROOT/deploy/image/worker.Dockerfile
BASE=${CARGO_TARGET_DIR:-$ROOT/target}/ci-tools/trixie.tar
export BUILDAH_ISOLATION=chroot
own() { buildah --root "$FOLDER/images" --runroot "$FOLDER/run" --storage-driver vfs "$@"; }

if [ ! -f "$BASE" ]; then
  unshare --mount --pid --fork --kill-child debootstrap --variant=minbase trixie "$FOLDER/base"
  mkdir -p "$(dirname "$BASE")"
  tar -C "$FOLDER/base" --exclude '*.deb' --exclude './dev/*' -cf "$BASE.part" .
  mv "$BASE.part" "$BASE"
fi
own from --name base scratch
own add -q base "$BASE" /
own commit -q --rm base docker.io/library/debian:13-slim

own build --format docker --pull-never -t ipfs-kit-worker -f "$FILE" "$FOLDER/image"
own from --pull-never --name worker ipfs-kit-worker
cp -a "$(own mount worker)" "$FOLDER/worker-image"
