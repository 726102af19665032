# A simulated public network: a bridge with public machines and home routers. Sourced, not run. Needs root and nftables.
. "$(dirname "${BASH_SOURCE[0]}")/namespaces.sh"
machine core
ip -n "$NET-core" link add bridge type bridge && ip -n "$NET-core" link set bridge up

# public MACHINE NUMBER: a machine at 11.18.NUMBER.1. Kubo takes no range that is reserved for tests as public.
public() {
  machine "$1"
  ip -n "$NET-core" link add "to-$1" type veth peer name public netns "$NET-$1"
  ip -n "$NET-core" link set "to-$1" master bridge up
  ip -n "$NET-$1" addr add "11.18.$2.1/15" dev public
  ip -n "$NET-$1" link set public up
}

# home MACHINE NUMBER TYPE: a machine behind the public machine nat-MACHINE. Which packets a NAT of each type lets in at a mapped port:
# cone: all. address: those from an address that the machine has sent to. port: those from such an address and port.
# symmetric: as port, with another mapped port for each destination.
home() {
  local router=$NET-nat-$1 in="" out="masquerade"
  case $3 in
  cone) in="iifname public dnat to 10.$2.0.2" ;;
  address) in="iifname public ip saddr @contacted dnat to 10.$2.0.2" ;;
  port) ;;
  symmetric) out="masquerade fully-random" ;;
  *) echo "no such type of NAT: $3"; return 1 ;;
  esac
  public "nat-$1" "$2"
  machine "$1"
  ip -n "$router" link add home type veth peer name home netns "$NET-$1"
  ip -n "$router" addr add "10.$2.0.1/24" dev home
  ip -n "$NET-$1" addr add "10.$2.0.2/24" dev home
  ip -n "$router" link set home up
  ip -n "$NET-$1" link set home up
  ip -n "$NET-$1" route add default via "10.$2.0.1"
  ip netns exec "$router" sysctl -qw net.ipv4.ip_forward=1
  ip netns exec "$router" nft -f - <<RULES
table ip home {
  set contacted { type ipv4_addr; flags dynamic; timeout 2m; }
  chain in { type nat hook prerouting priority -100; $in; }
  chain out { type nat hook postrouting priority 100; oifname public $out; }
  chain seen { type filter hook forward priority -10; oifname public update @contacted { ip daddr }; }
  chain pass { type filter hook forward priority 0; policy drop; iifname home accept; ct state established,related accept; ct status dnat accept; }
  chain own { type filter hook input priority 0; policy drop; iifname home accept; ct state established accept; }
}
RULES
}
