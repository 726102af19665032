#!/bin/bash
# A member gets another IP address, as a laptop does in another network, and continues. In network namespaces; run as root.
. "$(dirname "$0")/machines.sh"
join() {
  local token
  run_daemon first "ipfs-kit daemon" && on first "ipfs-kit cluster init" &&
    token=$(on first "ipfs-kit cluster token create --role leecher") &&
    run_daemon second "ipfs-kit daemon --join /ip4/192.168.1.10/tcp/4001 --token $token"
}
task() { on second "ipfs-kit task submit noop --wait $*"; }
move() { ip -n "$NET-second" addr flush dev kit-second && ip -n "$NET-second" addr add 192.168.1.12/24 dev kit-second; }

check "a leecher joins over TCP" join
check "it runs a task" task --timeout 30s
check "it gets another address" move
check "it reaches the master again" task --direct --timeout 30s
check "gossip reaches it again" task --timeout 45s
verdict "new_address"
