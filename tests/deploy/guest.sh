#!/usr/bin/env bash
# Boots Debian 12 under qemu, without a network, and uses the .deb of IPFS_KIT_BIN under its systemd: guest/checks.sh.
# `guest.sh sandbox TESTS` runs guest/sandbox.sh instead; TESTS is the program of the integration tests.
# Needs root on Debian 12 for x86-64, and installs its tools. The guest's image is kept in target/ci-tools/guest.
# shellcheck source=../rigs/lib.sh disable=SC2317
. "$(dirname "${BASH_SOURCE[0]}")/../rigs/lib.sh"
GUEST=$ROOT/tests/deploy/guest
IMAGE=${CARGO_TARGET_DIR:-$ROOT/target}/ci-tools/guest/$(sha256sum <"$GUEST/image.sh" | cut -c-12)
IMAGE_SECONDS=1200
GUEST_SECONDS=1800

install_tools() {
  type qemu-system-x86_64 debootstrap mke2fs dpkg-shlibdeps strip && return
  apt-get update -q && apt-get install -y -q --no-install-recommends qemu-system-x86 debootstrap e2fsprogs dpkg-dev binutils
}

build_image() {
  [ -d "$IMAGE" ] || timeout "$IMAGE_SECONDS" "$GUEST/image.sh" "$IMAGE"
}

# The second disk has the checks, the package, and the same package with a higher version.
build_disk() {
  local disk=$SCRATCH/disk tree=$SCRATCH/tree
  IPFS_KIT_BIN=$(realpath "$BIN") "$ROOT/deploy/package.sh" "$SCRATCH/out" &&
    install -D -t "$disk" "$GUEST/checks.sh" &&
    mv "$SCRATCH"/out/*.deb "$disk/first.deb" &&
    dpkg-deb --raw-extract "$disk/first.deb" "$tree" &&
    sed -i '/^Version:/s/$/+next/' "$tree/DEBIAN/control" &&
    dpkg-deb -Znone --build "$tree" "$disk/next.deb" &&
    mke2fs -q -t ext4 -d "$disk" "$SCRATCH/disk.img" 2G
}

build_sandbox_disk() {
  local disk=$SCRATCH/disk
  install -D "$GUEST/sandbox.sh" "$disk/checks.sh" &&
    cp "$ROOT/deploy/systemd/ipfs-kit.service" "$disk" &&
    install -s "$BIN" "$disk/ipfs-kit" &&
    install -s "$1" "$disk/integration" &&
    mke2fs -q -t ext4 -d "$disk" "$SCRATCH/disk.img" 2G
}

check "the tools are installed" install_tools
check "the guest's image is built" build_image
if [ "${1:-}" = sandbox ]; then
  check "the tests are copied" build_sandbox_disk "${2:?the program of the integration tests}"
else
  check "the packages are built" build_disk
fi
[ "$FAILED" = 0 ] || verdict guest

# Emulated, because few CI machines have KVM. With snapshot=on the image stays as it is.
touch "$SCRATCH/checks.log"
TMPDIR=$SCRATCH timeout -k 10 $GUEST_SECONDS qemu-system-x86_64 -accel tcg -cpu max -m 2048 -nodefaults -nic none -display none \
  -kernel "$IMAGE/vmlinuz" -initrd "$IMAGE/initrd.img" -append 'root=/dev/vda rw console=ttyS0 mitigations=off no_timer_check' \
  -drive "file=$IMAGE/disk.img,format=raw,if=virtio,snapshot=on" -drive "file=$SCRATCH/disk.img,format=raw,if=virtio,readonly=on" \
  -device virtio-rng-pci -serial "file:$SCRATCH/console.log" -serial "file:$SCRATCH/checks.log" </dev/null &
QEMU=$!
PIDS+=("$QEMU")
tail -n +1 -f --pid "$QEMU" "$SCRATCH/checks.log" &
wait "$QEMU"
ENDED=$?
wait

PASSED=$((PASSED + $(grep -c '^ok ' "$SCRATCH/checks.log")))
FAILED=$(grep -c '^FAIL ' "$SCRATCH/checks.log")
if [ $ENDED != 0 ] || ! grep -q '^all checks have run' "$SCRATCH/checks.log"; then
  FAILED=$((FAILED + 1))
  echo "FAIL  the guest runs all checks and powers off within $GUEST_SECONDS s"
  tail -n 30 "$SCRATCH/console.log"
fi
verdict guest
