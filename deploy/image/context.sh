#!/usr/bin/env bash
# Makes the context of the image: the binary, and the C libraries of this machine that it links to.
#   deploy/image/context.sh BINARY FOLDER
set -euo pipefail
umask 022
HERE=$(dirname "${BASH_SOURCE[0]}")
BIN=${1:?name the binary} CONTEXT=${2:?name a folder}
TREE=$CONTEXT/rootfs

rm -rf "$TREE"
install -Ds "$BIN" "$TREE/usr/bin/ipfs-kit"

# Takes the libraries from beside libc. The image's loader would not find those in the folder of a separately installed compiler.
LIBC=$(ldd "$BIN" | grep -o '/[^ ]*/libc\.so[^ ]*')
LD_LIBRARY_PATH=${LIBC%/*} ldd "$BIN" | grep -o '/[^ ]*' | while read -r library; do install -D "$library" "$TREE$library"; done

for file in /usr/share/doc/{libc6,libgcc-s1}/copyright; do
  [ ! -e "$file" ] || install -Dm644 "$file" "$TREE$file"
done
install -Dm644 -t "$TREE/usr/share/doc/ipfs-kit" "$HERE"/../../LICENSE-{MIT,APACHE}
install -d "$TREE/etc" "$CONTEXT/home/data"
install -d -m 1777 "$TREE/tmp"
echo 'ipfs-kit:x:65532:65532::/data:/sbin/nologin' >"$TREE/etc/passwd"
echo 'ipfs-kit:x:65532:' >"$TREE/etc/group"
echo 'hosts: files dns' >"$TREE/etc/nsswitch.conf"
cp "$HERE/Dockerfile" "$CONTEXT"
