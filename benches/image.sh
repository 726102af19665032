#!/usr/bin/env bash
# Measures the container image as a registry stores it. Beside it is Kubo's binary alone, if IPFS_BIN names it.
# Needs root and buildah.
# shellcheck source=../tests/rigs/lib.sh
. "$(dirname "${BASH_SOURCE[0]}")/../tests/rigs/lib.sh"
own() { buildah --root "$SCRATCH/images" --runroot "$SCRATCH/run" --storage-driver vfs "$@" >&2; }
megabytes() { wc -c | awk '{ printf "%.1f", $1 / 1e6 }'; }

"$ROOT/deploy/image/context.sh" "$BIN" "$SCRATCH/context" &&
  own build -q --isolation chroot --format docker --pull-never -t ipfs-kit "$SCRATCH/context" &&
  own push -q --compression-format gzip ipfs-kit "oci:$SCRATCH/oci" || exit 1
kubo=$([ -x "${IPFS_BIN:-}" ] && gzip <"$IPFS_BIN" | megabytes) || echo "LOUD  Kubo was not measured: IPFS_BIN names no ipfs binary" >&2
echo "| | ipfs-kit | Kubo's binary |"
echo "|---|---|---|"
echo "| compressed image, MB | $(cat "$SCRATCH"/oci/blobs/*/* | megabytes) | $kubo |"
