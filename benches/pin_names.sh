#!/bin/bash
# Measures pages of named cluster pins over HTTP. The only master is drained, so that it makes no copies meanwhile. Kubo
# (IPFS_BIN) reads all its pins for a name and takes them slowly, so both are first measured with few.
#   pin_names.sh [PINS [FEW]]     default 1000000 and 2000
# shellcheck source=/dev/null
. "$(dirname "$0")/kubo.sh"
PINS=${1:-1000000} FEW=${2:-2000}
have_kubo || { echo "set IPFS_BIN"; exit 1; }
start_daemon m1 && kit m1 cluster init >/dev/null && kit m1 cluster drain "${PEER_OF[m1]}" >/dev/null || exit 1
kubo_start kubo || exit 1

# import FROM TO: pins in sets of 100, whose CIDs contain their content.
import() {
  seq "$1" $(($2 - 1)) | awk '{ printf "{\"cid\":\"f01550004%08x\",\"name\":\"set-%d/%d\"}\n", $1, $1 / 100, $1 % 100 }' |
    kit m1 cluster pin import - >/dev/null || exit 1
}

# measure PINS METHOD URL COUNT: median and maximum for 21 sets. SET in the URL is replaced; the jq filter COUNT must give 100.
measure() {
  local times=() i
  for ((i = 0; i < 21; i++)); do
    times+=("$(curl -sf -X "$2" -o "$SCRATCH/page" -w '%{time_total}' "${3/SET/set-$((i * $1 / 2100))/}" | awk '{ print $1 * 1000 }')")
    [ "$(jq "$4" "$SCRATCH/page")" = 100 ] || { echo "a page does not have 100 pins" >&2; return 1; }
  done
  stats "${times[@]}" | awk '{ printf "%.1f ms (%.1f)", $1, $2 }'
}
ours() { measure "$1" GET "$(http_of m1)/api/v2/cluster/pins?limit=100&name=SET*" '.pins | length'; }

for ((set = 0; set < FEW / 100; set++)); do
  seq $((set * 100)) $((set * 100 + 99)) | xargs printf 'f01550004%08x\n' | "$IPFS_BIN" pin add --name "set-$set/" >/dev/null || exit 1
done
theirs=$(measure "$FEW" POST "http://$KUBO_API/api/v0/pin/ls?type=recursive&name=SET" '.Keys | length') || exit 1
import 0 "$FEW"
few=$(ours "$FEW") || exit 1
began=$(now_ns)
import "$FEW" "$PINS"
took=$((($(now_ns) - began) / 1000000))
all=$(ours "$PINS") || exit 1

echo "<!-- $(machine) -->"
echo "| work | ipfs-kit (slowest) | Kubo |"
echo "|---|---|---|"
echo "| few: 100 pins by name among $FEW | $few | $theirs |"
echo "| many: 100 pins by name among $PINS | $all | |"
echo "| import $((PINS - FEW)) named pins | $took ms | |"
