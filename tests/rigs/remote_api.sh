#!/bin/bash
# Uses a node's API from a second network namespace, over TLS with a token, as docs/guides/remote-api.md does. Run as root.
# shellcheck source=tests/rigs/machines.sh disable=SC2317 # `check` calls the functions.
. "$(dirname "$0")/machines.sh"
URL=https://192.168.1.10:5001
CURL="curl -sS --max-time 20 --cacert api.crt"

anonymous() { on second "IPFS_KIT_API_URL=$URL IPFS_KIT_API_CA_FILE=api.crt ipfs-kit $*"; }
remote() { anonymous --api-token-file token "$@"; }
# refused TEXT COMMAND…: the command fails and says TEXT.
refused() { local said; ! said=$("${@:2}" 2>&1) && echo "$said" && grep -q "$1" <<<"$said"; }

set_up() {
  on first "ipfs-kit init && cd .ipfs_kit &&
    openssl req -x509 -newkey rsa:2048 -nodes -days 365 -keyout api.key -out api.crt -subj /CN=ipfs-kit -addext subjectAltName=IP:192.168.1.10 &&
    cd && ipfs-kit config set api.certificate api.crt && ipfs-kit config set api.certificate_key api.key &&
    ipfs-kit config set api.address 0.0.0.0:5001" &&
    run_daemon first "ipfs-kit daemon" &&
    on first "ipfs-kit cluster init" &&
    on first "ipfs-kit auth create laptop --scope read,write,tasks --ttl 30d" >"$SCRATCH/second/token" &&
    cp "$SCRATCH/first/.ipfs_kit/api.crt" "$SCRATCH/second/" &&
    TOKEN=$(cat "$SCRATCH/second/token")
}
add_folder() { CID=$(remote add -rQ notes) && remote get "$CID" -o copy && on second "diff -r notes copy"; }
pin_folder() { remote cluster pin add "$CID" --copies 1 --wait && remote cluster pin status "$CID" --format json | jq_true .replicated; }
run_task() {
  local result
  result=$(remote task submit word-count "$CID" --wait --format json | jq_true -r .result) && remote cat "$result" | grep -w 120
}
only_probes() {
  local answered
  on second "$CURL -fu any:$TOKEN $URL/openapi.json" | jq -r --arg url "$URL" '[.paths | to_entries[] | .key as $path | .value | keys[] |
    "url \($url)\($path)\nrequest \(ascii_upcase)\ncacert api.crt\nmax-time 20\noutput /dev/null\nwrite-out \"%{http_code} \($path)\\n\""] | join("\nnext\n")' >"$SCRATCH/second/all"
  answered=$(on second "curl -s -K all")
  grep -v ^401 <<<"$answered"
  [ "$(grep -c ^401 <<<"$answered")" -gt 200 ] &&
    [ "$(grep -v ^401 <<<"$answered")" = "$(printf '200 %s\n' /api/v0/version /health /health/ipfs /ready /settled)" ] &&
    [ "$(on second "$CURL $URL/api/v0/version")" = '{"status":"ok"}' ] &&
    [ "$(on second "$CURL $URL/health/ipfs")" = '{"status":"ok"}' ] &&
    [ "$(on second "$CURL $URL/ready")" = '{"ready":true}' ] &&
    [ "$(on second "$CURL $URL/health")" = '{"status":"ok"}' ]
}

check "the node listens beyond loopback with TLS" set_up
check "a folder is added and read back" add_folder
check "it is pinned in the cluster" pin_folder
check "a task counts its words" run_task
check "curl reads the metrics over HTTP/1.1" on second "$CURL -f --http1.1 -H 'Authorization: Bearer ${TOKEN:-}' $URL/metrics"
check "without a token only the probes answer" only_probes
check "the command line says that it needs a token" refused IPFS_KIT_API_TOKEN anonymous add -r notes
check "loopback needs a token too" refused 401 on first "curl -fsSk https://127.0.0.1:5001/metrics"
check "an unknown certificate is rejected" refused api-ca-file on second "ipfs-kit --api-url $URL --api-token-file token id"
check "the token cannot create tokens" refused "scope admin" remote auth create more --scope admin
check "the owner revokes it" on first "ipfs-kit auth revoke laptop"
check "it is refused at once" refused revoked remote id
check "the audit log names token and machine" grep '"laptop","from":"192.168.1.11".*cluster/pins' "$SCRATCH/first/.ipfs_kit/audit.log"
check "no file of the node has the secret" test -z "$(grep -rlF -D skip "${TOKEN:-}" "$SCRATCH"/first*)"
verdict "remote API"
