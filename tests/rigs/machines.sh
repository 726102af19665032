# Two machines, first (192.168.1.10) and second (192.168.1.11): network namespaces joined by a veth pair. Sourced, not run. Needs root.
. "$(dirname "${BASH_SOURCE[0]}")/namespaces.sh"
machine first
machine second
ip link add kit-first netns "$NET-first" type veth peer name kit-second netns "$NET-second"
for side in first:10 second:11; do
  name=${side%:*}
  ip -n "$NET-$name" addr add "192.168.1.${side#*:}/24" dev "kit-$name"
  ip -n "$NET-$name" link set "kit-$name" up
  mkdir -p "$SCRATCH/$name/notes"
  for ((i = 0; i < 20; i++)); do printf 'note %d\nof the second machine\n' "$i" >"$SCRATCH/$name/notes/$i.txt"; done
done
