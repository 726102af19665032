#!/bin/bash
# What a token costs, and small adds from 64 clients beside Kubo (IPFS_BIN). Needs wrk.
#   ROUNDS=5 LENGTH=2 benches/api.sh     LENGTH is the seconds of one run; the sides take turns
# shellcheck source=benches/kubo.sh
. "$(dirname "$0")/kubo.sh"
ROUNDS=${ROUNDS:-5}
LENGTH=${LENGTH:-2}
export IPFS_KIT_DISCOVERY_MDNS=false
declare -A RATES

echo 'wrk.method = "POST"' >"$SCRATCH/read.lua"
# Every add has new content of 1 KiB.
cat >"$SCRATCH/add.lua" <<'LUA'
wrk.headers["Content-Type"] = "multipart/form-data; boundary=b"
local head, filler, count, run = '--b\r\nContent-Disposition: form-data; name="file"; filename="f"\r\n\r\n', ("x"):rep(1000), 0, nil
function init(args) run = args[1] end
function request()
  count = count + 1
  return wrk.format("POST", nil, nil, ("%s%12s%12d%s\r\n--b--\r\n"):format(head, run, count, filler))
end
LUA

# load ROW SIDE URL [WRK-FLAG…]: records the requests a second of one run.
load() {
  local said
  said=$(wrk -t1 -c64 -d"${LENGTH}s" --timeout 30s -s "$SCRATCH/$1.lua" "${@:4}" "$3" -- "$round") || exit 1
  if grep -qE 'Non-2xx|Socket errors' <<<"$said"; then printf '%s of %s failed:\n%s\n' "$1" "$2" "$said"; exit 1; fi
  RATES[$1/$2]+=" $(awk '/^Requests\/sec/ { printf "%d", $2 }' <<<"$said")"
  # The requests that were in flight must not slow the next side.
  [ "$1" = read ] || { sleep 0.5; sync -f "$SCRATCH"; }
}
rate() { local all; read -ra all <<<"${RATES[$1]:-0}"; median "${all[@]}"; }
row() {
  awk -v name="$2" -v open="$(rate "$1/open")" -v token="$(rate "$1/token")" -v kubo="$(rate "$1/kubo")" 'BEGIN {
    printf "| %s | %d | %d | %.1f %% | %s |\n", name, open, token, 100 - 100 * token / open, kubo ? sprintf("%d | %.1f", kubo, token / kubo) : "- | -" }'
}

start_daemon open || exit 1
IPFS_KIT_API_AUTH=required start_daemon token || exit 1
BEARER="Authorization: Bearer $(kit token auth create bench --scope read,write)"
make_file "$SCRATCH/small" 1024 1
for name in open token; do CID=$(kit $name add -q --cid-version 1 "$SCRATCH/small"); done
if have_kubo; then kubo_start kubo && kubo add -q --cid-version 1 "$SCRATCH/small" >/dev/null || exit 1; fi

for request in "read:cat?arg=$CID" add:add; do
  for ((round = 0; round < ROUNDS; round++)); do
    load "${request%:*}" open "$(http_of open)/api/v0/${request#*:}"
    load "${request%:*}" token "$(http_of token)/api/v0/${request#*:}" -H "$BEARER"
    if have_kubo; then load "${request%:*}" kubo "http://$KUBO_API/api/v0/${request#*:}"; fi
  done
done
echo "Requests a second from 64 clients, medians of $ROUNDS runs of $LENGTH s. $(machine)"
echo
echo '| request | no token | token | cost of the token | Kubo | with a token, times Kubo |'
echo '|---|---|---|---|---|---|'
row read "cat of 1 KiB"
row add "add of 1 KiB, pinned"
