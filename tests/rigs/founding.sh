#!/bin/bash
# Five masters behind one name found a cluster across partitions, lose disks and addresses, and never make a second
# cluster. Then the roles that need a machine of their own. In network namespaces; run as root.
# shellcheck disable=SC2317 # check calls the functions
. "$(dirname "$0")/namespaces.sh"
ALL=(m1 m2 m3 m4 m5)
"$BIN" cluster secret >"$SCRATCH/secret" || exit 1

side() { # BRIDGE MACHINE…: machines on different bridges lose each other's packets
  local bridge=$1 name; shift
  for name; do ip -n "$NET-switch" link set "$name" master "$bridge" up || return 1; done
  for name in "${MACHINES[@]}"; do ip -n "$NET-$name" neigh flush all; done
}
number() { # NETWORK: gives every machine an address there, and the masters' name all of theirs
  local n
  for n in 1 2 3 4 5 6; do ip -n "$NET-m$n" addr flush dev eth0 && ip -n "$NET-m$n" addr add "$1.$n/24" dev eth0; done
  for n in 1 2 3 4 5; do echo "$1.$n masters.test"; done >"$SCRATCH/hosts"
}
machine switch
for bridge in left right; do ip -n "$NET-switch" link add "$bridge" up type bridge; done
for name in "${ALL[@]}" m6; do
  machine "$name"
  ip link add eth0 netns "$NET-$name" type veth peer name "$name" netns "$NET-switch"
  ip -n "$NET-$name" link set eth0 up
  side left "$name"
  echo 'nameserver 127.0.0.1' >"$SCRATCH/$name/resolv.conf"
  cat >"$SCRATCH/$name/settings.yaml" <<END
node: {name: $name}
discovery: {mdns: false}
cluster: {secret_file: $SCRATCH/secret, join: ["masters.test:4001"], expect: 3, timing: wan}
END
done
number 10.1.0

# Mounts are private to each command.
start() { spawn "$1" "sh -c 'mount --bind ../hosts /etc/hosts && ${3:-true} && exec ipfs-kit --config settings.yaml ${2:-master}'"; }
each() { local action=$1 name; shift; for name; do "$action" "$name" || return 1; done; }
crash() { kill -9 "${DAEMON[$1]}"; wait "${DAEMON[$1]}"; unset "DAEMON[$1]"; }
wipe() { crash "$1" && rm -r "$SCRATCH/$1/.ipfs_kit"; }
status() { on "$1" "ipfs-kit cluster status --format json"; }
waits() { within 40 grep '2 of 3 masters' "$SCRATCH/$1-daemon-$STEP.log" && ! status "$1"; }
has() { # MACHINE COUNT: so many named voters, no other master, and the first cluster's ID
  status "$1" | jq -en --arg id "${CLUSTER:-}" --argjson n "$2" 'input | debug | .healthy and ($id == "" or .cluster == $id)
    and ([.members[] | select(.role == "master")] | length == $n and all(.voter and .name))'
}
whole() { within 60 has "$1" 5; }

split_start() {
  side right m4 m5 && each start "${ALL[@]}" && within 60 has m1 3 && each waits m4 m5 &&
    CLUSTER=$(status m1 | jq -r .cluster)
}
heal() { side left "${ALL[@]}" && each whole "${ALL[@]}"; }
cut_off() { side right m1 m2 && each wipe m1 m2 && each start m1 m2 && each waits m1 m2; }
move() { each crash "${ALL[@]}" && number 10.2.0 && each start "${ALL[@]}" && each whole "${ALL[@]}"; }
serves() { [ "$(on m2 "curl -sf -m 10 http://10.2.0.6:8080/ipfs/$1")" = hello ]; }
gateway() { start m6 "daemon --role gateway" && within 30 serves "$(on m1 "echo hello | ipfs-kit add -q -")"; }

# The worker reads its limit from files in place of the kernel's, so that the test changes no group of this machine.
cat >"$SCRATCH/limit.sh" <<'END'
at=$(findmnt -nfo TARGET -t cgroup -O memory) file=memory.limit_in_bytes
[ -n "$at" ] || { at=$(findmnt -nfo TARGET -t cgroup2); file=memory.max; }
mount -t tmpfs none "$at" && echo 536870912 >"$at/$file"
END
has_limit() {
  on m1 "ipfs-kit cluster resources --format json" | jq -en 'input.members[] | select(.name == "m6").memory_total == 536870912'
}
limited() {
  local task
  wipe m6
  # Unlike `ip netns exec`, this keeps the mounts below /sys.
  (cd "$SCRATCH/m6" && HOME=$PWD exec nsenter "--net=/run/netns/$NET-m6" unshare --mount --propagation private \
    sh -c 'sh ../limit.sh && IPFS_KIT_TASKS_LABELS=small exec ./ipfs-kit --config settings.yaml worker --master=10.2.0.1:4001') >"$SCRATCH/limited.log" 2>&1 &
  PIDS+=("$!")
  within 30 has_limit && on m1 "ipfs-kit task submit noop --needs small --needs memory=256MiB --wait" &&
    task=$(on m1 "ipfs-kit task submit noop --needs small --needs memory=1GiB --format json" | jq -r .id) &&
    on m1 "ipfs-kit task explain $task" | grep '^worker .*memory'
}

# Each step builds on the one before.
step() { check "$@"; [ "$FAILED" = 0 ] || verdict "founding"; }
step "of five masters in two partitions, the three found" split_start
step "the other two join them" heal
step "two wiped masters that are cut off found nothing" cut_off
step "they rejoin, and their old entries go" heal
step "all come back with new addresses" move
step "a gateway serves other machines" gateway
step "a worker offers only the memory of its cgroup" limited
verdict "founding"
