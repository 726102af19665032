#!/usr/bin/env bash
# What an admin does with the package. It runs only in the guest of ../guest.sh, as root, once for each of two boots.
# shellcheck disable=SC2317
set -u
[ -f /mnt/first.deb ] || { echo "run tests/deploy/guest.sh instead"; exit 1; }
stty -onlcr <&1
# The service's user cannot enter this folder.
cd /root || exit 1
REPO=/var/lib/ipfs-kit/.ipfs_kit
SETTINGS=/etc/ipfs_kit/daemon.yaml
# If a package has another daemon.yaml than the releases, dpkg stops each upgrade of an edited one with a question.
RELEASED_SETTINGS_MD5=d6d81c1b01a907bac398706aa5e9746d

# check NAME FUNCTION: the function ends at its first failure.
check() {
  local began=$SECONDS status
  (set -exo pipefail; "$2") >check.log 2>&1
  status=$?
  if [ $status = 0 ]; then
    printf 'ok    %-62s %6d s\n' "$1" $((SECONDS - began))
  else
    echo "FAIL  $1"
    { tail -n 8 check.log; journalctl -u ipfs-kit -n 3 -o cat; } | sed 's/^/      /'
  fi
}

# expect STATUS TEXT COMMAND…
expect() {
  local said status=0
  said=$(set +x; "${@:3}" 2>&1) || status=$?
  [[ $status = "$1" && $said = *"$2"* ]]
}

as_service() { (cd / && sudo -Hu ipfs-kit ipfs-kit "$@"); }

installs() {
  dpkg -i /mnt/first.deb
  expect 0 "$RELEASED_SETTINGS_MD5" md5sum "$SETTINGS"
  printf 'node:\n  name: edited-by-hand\n' >>"$SETTINGS"
}

is_configured_before_its_start() {
  expect 0 "$SETTINGS" sudo ipfs-kit config set cluster.timing wan
}

stores_content() {
  systemctl enable --now ipfs-kit
  head -c 1000000 /dev/urandom >content
  as_service add -q - <content >cid
  as_service cluster init --timing wan
}

is_found() {
  expect 0 "$REPO" sudo ipfs-kit status
  expect 1 "sudo ipfs-kit --repo $REPO" sudo -Hu nobody ipfs-kit status
}

skips_the_working_folder() {
  expect 0 "$REPO" sudo -Hu ipfs-kit ipfs-kit status
}

applies_a_setting() {
  chgrp ipfs-kit "$SETTINGS"
  chmod 640 "$SETTINGS"
  sudo ipfs-kit config set storage.max 1GiB
  systemctl restart ipfs-kit
  expect 0 1073741824 as_service repo stat
  expect 0 1GiB as_service config get storage.max
  expect 0 "$SETTINGS" sudo ipfs-kit config check
}

refuses_changes_without_effect() {
  expect 1 "$SETTINGS: permission denied; change it as root" as_service config set storage.max 2GiB
  expect 1 "sudo ipfs-kit config set" sudo ipfs-kit config Datastore.StorageMax 2GiB
  expect 1 IPFS_KIT_API_AUTH sudo ipfs-kit config set api.auth auto
}

upgrades() {
  local before
  before=$(systemctl show -P MainPID ipfs-kit)
  mkdir /etc/systemd/system/ipfs-kit.service.d
  printf '[Service]\nEnvironment=IPFS_KIT_COLOUR=red\n' >/etc/systemd/system/ipfs-kit.service.d/typo.conf

  dpkg -i /mnt/next.deb
  systemctl is-active ipfs-kit
  [ "$(systemctl show -P MainPID ipfs-kit)" != "$before" ]
}

warns_of_a_variable() {
  journalctl --sync
  expect 0 "unknown variable IPFS_KIT_COLOUR" journalctl -u ipfs-kit -o cat -g variable
  expect 0 "unknown variable IPFS_KIT_COLOUR" sudo ipfs-kit config check
}

keeps_content() {
  systemctl is-active ipfs-kit
  as_service cat "$(<cid)" | cmp - content
  expect 0 "$(<cid)" as_service pin ls
}

keeps_settings() {
  timeout 300 sh -c "until ipfs-kit --repo $REPO cluster status | grep edited-by-hand; do sleep 1; done"
  expect 0 1073741824 as_service repo stat
}

is_found_when_stopped() {
  systemctl stop ipfs-kit
  expect 1 "systemctl start ipfs-kit" sudo ipfs-kit status

  # The first releases wrote no such file.
  rm "$REPO/launch.json"
  expect 0 edited-by-hand as_service config get node.name
}

recovers() {
  expect 1 "sudo -Hu ipfs-kit" sudo ipfs-kit --repo "$REPO" cluster recover --confirm
  sudo -Hu ipfs-kit ipfs-kit cluster recover --confirm
  [ -z "$(find /var/lib/ipfs-kit ! -user ipfs-kit)" ]
  systemctl start ipfs-kit
  keeps_content
}

if [ ! -e booted ]; then
  touch booted
  check "the .deb installs" installs
  check "config set works before the first start" is_configured_before_its_start
  check "the service starts, and stores content" stores_content
  check "root finds the service, and other users are told of it" is_found
  check "the service's user runs commands in root's home" skips_the_working_folder
  check "config set takes effect" applies_a_setting
  check "a change that would have no effect fails" refuses_changes_without_effect
  check "an upgrade restarts the service" upgrades
  check "a mistyped variable gets a warning" warns_of_a_variable
  # The unit reboots after a success, and powers off otherwise.
  exit 0
fi

check "after a reboot the service runs and has its content" keeps_content
check "it has the settings from the editor and from config set" keeps_settings
check "commands find the stopped service and its settings" is_found_when_stopped
check "cluster recover leaves no files of root" recovers
echo "all checks have run"
exit 1
