#!/usr/bin/env bash
# Builds a minimal Debian 12 into FOLDER: disk.img, vmlinuz and initrd.img.  image.sh FOLDER
# At each boot it runs checks.sh from its second disk, with the output on its second serial port.
set -euo pipefail
OUT=${1:?the folder to create}
mkdir -p "$(dirname "$OUT")"
WORK=$(mktemp -d "$OUT.XXXXXX")
trap 'rm -rf --one-file-system "$WORK"' EXIT
TREE=$WORK/tree

mkdir -p "$WORK/image" "$TREE"/etc/{initramfs-tools/conf.d,dpkg/dpkg.cfg.d}
printf 'COMPRESS=zstd\nCOMPRESSLEVEL=1\n' >"$TREE/etc/initramfs-tools/conf.d/quick"
echo force-unsafe-io >"$TREE/etc/dpkg/dpkg.cfg.d/quick"
unshare --mount --pid --fork --kill-child debootstrap --variant=minbase \
  --include=systemd-sysv,dbus,udev,sudo,zstd,python3,linux-image-cloud-amd64 bookworm "$TREE"
rm -r "$TREE"/var/cache/apt/archives/*.deb "$TREE/etc/dpkg/dpkg.cfg.d/quick"

echo guest >"$TREE/etc/hostname"
echo '127.0.0.1 localhost guest' >"$TREE/etc/hosts"
cat >"$TREE/etc/systemd/system/checks.service" <<'UNIT'
[Unit]
After=multi-user.target
SuccessAction=reboot
FailureAction=poweroff

[Service]
Type=oneshot
User=root
ExecStart=sh -c 'exec >/dev/ttyS1 2>&1; mount -r /dev/vdb /mnt && exec bash /mnt/checks.sh'
UNIT
ln -s ../checks.service "$TREE/etc/systemd/system/multi-user.target.wants/"

cp -L "$TREE"/{vmlinuz,initrd.img} "$WORK/image"
mke2fs -q -t ext4 -d "$TREE" "$WORK/image/disk.img" 8G
mv -T "$WORK/image" "$OUT"
