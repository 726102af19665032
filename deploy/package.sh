#!/usr/bin/env bash
# Builds a wheel, a tarball, a .deb and the context of the container image from one binary, for this machine's architecture.
#   deploy/package.sh [FOLDER]    by default target/packages
# IPFS_KIT_BIN names a binary that is built already. No wheel is made then, and the packages need that binary's glibc.
# Build it with `--features parquet`, as the wheel's is.
# Needs binutils, dpkg-dev for the .deb, and what wheel/build.sh needs.
set -euo pipefail
umask 022
ROOT=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
TARGET=$(realpath -m "${CARGO_TARGET_DIR:-$ROOT/target}")
OUT=$(realpath -m "${1:-$TARGET/packages}")
WORK=$(mktemp -d)
trap 'rm -rf "$WORK"' EXIT
# A larger binary is a development build, and not worth minutes of compression.
OPTIMISED_BYTES=90000000
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git -C "$ROOT" log -1 --format=%ct 2>/dev/null || date +%s)}
export SOURCE_DATE_EPOCH

# Compiles, and takes $BIN from the wheel.
wheel() {
  local file
  "$ROOT/deploy/wheel/build.sh" "$WORK/wheel" >&2
  file=$(basename "$WORK"/wheel/*.whl)
  python3 -m zipfile -e "$WORK/wheel/$file" "$WORK/wheel"
  install "$WORK"/wheel/*.data/scripts/ipfs-kit "$BIN"
  mv "$WORK/wheel/$file" "$OUT"
  echo "$OUT/$file"
}

# The newest version of glibc that the symbols of $BIN name; nothing for a static binary. Packed relocations came with 2.36.
glibc_floor() {
  LC_ALL=C readelf --version-info "$BIN" | sed -nE 's/GLIBC_ABI_DT_RELR/GLIBC_2.36/; s/.*Name: GLIBC_([0-9.]+) .*/\1/p' | sort -V | tail -n 1
}

exports_parquet() { env -i "$BIN" --repo "$WORK/no-repo" --config /dev/null meta export --parquet >/dev/null 2>&1; }

# Lays out $PREFIX as /usr or /usr/local.
lay_out() {
  local share=$PREFIX/share
  install -Ds "$BIN" "$PREFIX/bin/ipfs-kit"
  "$BIN" man "$share/man/man1"
  gzip -9n "$share"/man/man1/*
  mkdir -p "$share"/{bash-completion/completions,zsh/site-functions,fish/vendor_completions.d}
  "$BIN" completions bash >"$share/bash-completion/completions/ipfs-kit"
  "$BIN" completions zsh >"$share/zsh/site-functions/_ipfs-kit"
  "$BIN" completions fish >"$share/fish/vendor_completions.d/ipfs-kit.fish"
  install -Dm644 -t "$PREFIX/lib/systemd/system" "$ROOT"/deploy/systemd/ipfs-kit{.service,-backup.service,-backup.timer}
  install -Dm644 "$ROOT/deploy/systemd/sysusers.conf" "$PREFIX/lib/sysusers.d/ipfs-kit.conf"
  install -Dm644 -t "$share/ipfs-kit" "$ROOT"/deploy/{systemd/daemon.yaml,monitoring/{alerts.yml,dashboard.json}}
  install -Dm644 -t "$share/doc/ipfs-kit" "$ROOT"/{README.md,CHANGELOG.md,LICENSE-MIT,LICENSE-APACHE}
}

tarball() {
  tar -C "$WORK" --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" -c "$NAME" |
    gzip -n "-$GZIP_LEVEL" >"$OUT/$NAME.tar.gz"
  echo "$OUT/$NAME.tar.gz"
}

deb() {
  local tree=$WORK/debian/ipfs-kit file
  file=$OUT/ipfs-kit_${VERSION}_$(dpkg --print-architecture).deb
  install -D -t "$tree/DEBIAN" "$ROOT"/deploy/debian/{postinst,prerm,postrm}
  cp -al "$PREFIX" "$tree/usr"
  mv "$tree"/usr/share/zsh/{site-functions,vendor-completions}
  cat "$ROOT"/LICENSE-{MIT,APACHE} >"$tree/usr/share/doc/ipfs-kit/copyright"
  install -Dm644 -t "$tree/etc/ipfs_kit" "$ROOT/deploy/systemd/daemon.yaml"
  echo /etc/ipfs_kit/daemon.yaml >"$tree/DEBIAN/conffiles"
  cp "$ROOT/deploy/debian/control" "$WORK/debian"
  # dpkg-gencontrol takes the version from a changelog. In Debian's order a tilde marks a pre-release.
  printf 'ipfs-kit (%s) stable; urgency=medium\n\n  * See CHANGELOG.md.\n\n -- %s  %s\n' "${VERSION/-/\~}" \
    "$(sed -n 's/^Maintainer: //p' "$WORK/debian/control")" "$(date -Rud "@$SOURCE_DATE_EPOCH")" >"$WORK/debian/changelog"
  # Debian's libraries come first: those of a separately installed compiler belong to no package.
  (cd "$WORK" && dpkg-shlibdeps "-l/lib/$(dpkg-architecture -qDEB_HOST_MULTIARCH)" "$tree/usr/bin/ipfs-kit")
  # Its answer for glibc also depends on this machine's.
  [ -z "$GLIBC" ] || sed -i "s/libc6 (>= [^)]*)/libc6 (>= $GLIBC)/" "$WORK/debian/substvars"
  (cd "$WORK" && dpkg-gencontrol "-P$tree")
  dpkg-deb --root-owner-group "${DEB_COMPRESSION[@]}" --build "$tree" "$file" >/dev/null
  echo "$file"
}

mkdir -p "$OUT"
BIN=${IPFS_KIT_BIN:-$WORK/ipfs-kit}
[ -n "${IPFS_KIT_BIN:-}" ] || wheel
exports_parquet || echo "warning: the packages cannot export Parquet; build $BIN with \`--features parquet\`" >&2
GLIBC=$(glibc_floor)
VERSION=$("$BIN" --version | cut -d' ' -f2)
NAME=ipfs-kit-$VERSION-$(uname -m)-linux
PREFIX=$WORK/$NAME
lay_out
GZIP_LEVEL=6 DEB_COMPRESSION=(-Zxz -z2)
[ "$(stat -c %s "$PREFIX/bin/ipfs-kit")" -le $OPTIMISED_BYTES ] || GZIP_LEVEL=1 DEB_COMPRESSION=(-Zgzip -z1)
tarball
if command -v dpkg-gencontrol >/dev/null; then deb; else echo "no .deb is built without dpkg-dev" >&2; fi
"$ROOT/deploy/image/context.sh" "$PREFIX/bin/ipfs-kit" "$OUT/image"
echo "$OUT/image"
[ -z "$GLIBC" ] || echo "the packages need glibc $GLIBC or later" >&2
