#!/bin/bash
# A cluster whose members are in different networks, with default settings, in network namespaces: masters behind the NAT of a cloud,
# public workers, and leechers behind routers. Content passes between any two of them. Run as root.
#   sites.sh [open|topics|private]     the cluster's privacy (topics)
. "$(dirname "$0")/internet.sh"
MODE=${1:-topics}
declare -A ID_OF

join() { # MACHINE ROLE
  local token
  token=$(on master "ipfs-kit cluster token create --role $2") &&
    run_daemon "$1" "ipfs-kit daemon --join 11.18.0.1:4001 --token $token" &&
    ID_OF[$1]=$(on "$1" "ipfs-kit id --format json" | jq_true -r .id)
}
found() {
  home master 0 cone && public one 1 && public two 2 && home flat 3 port && home office 4 port && home mobile 5 symmetric &&
    run_daemon master "ipfs-kit daemon" && found_cluster "$MODE" on master ipfs-kit &&
    join one worker && join two worker && join flat leecher && join office leecher && join mobile leecher
}
add() { make_file "$SCRATCH/$1/file" 2000000 "$RANDOM" && on "$1" "ipfs-kit add --quiet file"; }

copied() { [ "$(on master "ipfs-kit cluster pin status $1" | grep -c ' pinned')" = 2 ]; }
fetches() { # READER PROVIDER WAY
  local cid address way=direct
  cid=$(add "$2") && on "$1" "ipfs-kit cat $cid --timeout 20s" | cmp - "$SCRATCH/$2/file" || return 1
  address=$(on "$1" "ipfs-kit peers" | grep "${ID_OF[$2]}") && echo "$address"
  case $address in *p2p-circuit*) way=relayed ;; esac
  [ "$way" = "$3" ]
}
pin() { local cid; cid=$(add one) && on one "ipfs-kit cluster pin add $cid" && within 20 copied "$cid"; }
# A file in a folder, which has no provider record; prints the folder's CID.
add_inside() { mkdir "$SCRATCH/$1/folder" && make_file "$SCRATCH/$1/folder/part" 1000 "$RANDOM" && on "$1" "ipfs-kit add -rQ folder"; }
task() {
  local cid id
  cid=$(add_inside mobile) && id=$(on mobile "ipfs-kit task submit hash $cid/part --wait --timeout 20s --format json" | jq -r .id) &&
    on mobile "ipfs-kit task result $id --timeout 20s" | grep "$(sha256sum <"$SCRATCH/mobile/folder/part" | cut -d' ' -f1)"
}
part() {
  local cid
  add_inside one && cid=$(on one "ipfs-kit add --only-hash --quiet folder/part") &&
    on office "ipfs-kit cat $cid --timeout 20s" | cmp - "$SCRATCH/one/folder/part"
}
is_direct() { connected "$1" "$2" | grep -v p2p-circuit; }
received() { ip netns exec "$NET-$1" cat /sys/class/net/home/statistics/rx_bytes; }
leaves_relay() {
  local before
  home hotel 8 port && join hotel leecher || return 1
  ip netns exec "$NET-nat-hotel" nft 'add table ip closed { chain udp_only { type filter hook forward priority -20; meta l4proto udp drop; }; }' &&
    fetches flat hotel relayed || return 1

  ip netns exec "$NET-nat-hotel" nft delete table ip closed && within 90 is_direct hotel flat && within 10 is_direct flat hotel || return 1
  before=$(received master)
  fetches flat hotel direct && [ $(($(received master) - before)) -lt 1000000 ]
}
voters() { on one "ipfs-kit cluster status --format json" | jq_true '[.members[] | select(.voter)] | length == 3'; }
connected() { on "$1" "ipfs-kit peers" | grep "${ID_OF[$2]}"; }
replaced() {
  home second 6 cone && home third 7 cone && join second master && join third master && within 20 voters &&
    within 20 connected second third && stop master && on one "ipfs-kit task submit noop --wait --timeout 30s"
}

check "five members join a master" found
check "a pin is copied between two public workers" pin
check "a public worker runs a task on a file behind a router" task
check "a member behind a router reads from a public one" fetches flat two direct
check "another finds a file that no provider record names" part
check "members behind two routers connect directly" fetches flat office direct
check "a symmetric router leaves only the master's relay" fetches office mobile relayed
check "members leave the relay when a router opens for UDP" leaves_relay
check "two more masters behind NATs continue without the first" replaced
verdict "sites ($MODE)"
