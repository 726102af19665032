#!/bin/bash
# Two daemons without any configuration find each other by mDNS, between two network namespaces. Run as root.
. "$(dirname "$0")/machines.sh"
start() { STEP=$((STEP + 1)); run_daemon "$@"; }
connected() { on "$1" "ipfs-kit peers --format json" | jq_true '.peers | length == 1'; }
listens() { on "$1" "grep -q ':14E9 ' /proc/net/udp"; } # on port 5353
meet() { # within five seconds
  local end=$(($(date +%s%N) + 5000000000))
  until connected first && connected second; do [ "$(date +%s%N)" -lt "$end" ] || return 1; sleep 0.1; done
}
apart() { sleep 5; ! listens first && listens second && ! connected first && ! connected second; }
loopback() { start second "ipfs-kit daemon --swarm /ip4/127.0.0.1/tcp/0" && sleep 1 && ! listens second; }
no_network() { # the daemon starts, and says once what mDNS waits for
  ip -n "$NET-first" addr flush dev kit-first && start first "env -u RUST_LOG ipfs-kit daemon" && sleep 4 || return 1
  grep -i mdns "$SCRATCH/first-daemon-$STEP.log"
  ip -n "$NET-first" addr add 192.168.1.10/24 dev kit-first
  [ "$(grep -ci mdns "$SCRATCH/first-daemon-$STEP.log")" = 1 ]
}
fetch() {
  local cid
  echo "of the first machine" >"$SCRATCH/first/new.txt"
  cid=$(on first "ipfs-kit add --quiet new.txt") && on second "ipfs-kit get $cid -o new.txt --timeout 5s" &&
    cmp "$SCRATCH/first/new.txt" "$SCRATCH/second/new.txt"
}

join() { # without an address, by the token alone
  local token
  on first "ipfs-kit cluster init" >/dev/null && token=$(on first "ipfs-kit cluster token create --role worker") &&
    start second "ipfs-kit daemon --token $token" && on second "ipfs-kit cluster status --format json" | jq_true '.me.role == "worker"'
}
identified() { on second "ipfs-kit peers --format json" | jq_true '.peers[0].agent_version'; }
many_addresses() { # as a node of Kubernetes has
  seq -f 'addr replace 10.96.0.%g/32 dev kit-first' 250 | ip -n "$NET-first" -batch - && start first "env $1 ipfs-kit daemon" &&
    start second "ipfs-kit daemon" && wait_for 100 identified && ! listens first
}

check "a daemon starts with discovery.mdns=false" start first "env IPFS_KIT_DISCOVERY_MDNS=false ipfs-kit daemon"
check "another starts without any configuration" start second "ipfs-kit daemon"
check "they do not meet" apart
check "a swarm on loopback only neither asks nor announces" loopback
check "without a network a daemon starts, and says why once" no_network
check "the other starts a moment later" start second "ipfs-kit daemon"
check "they meet within five seconds" meet
check "a file of the first is read on the second" fetch
check "the second joins the cluster of the first by a token alone" join
check "a machine with 250 addresses is identified" many_addresses IPFS_KIT_DISCOVERY_MDNS=false
check "it leaves mDNS off" many_addresses IPFS_KIT_DISCOVERY_MDNS=true
verdict "mdns"
