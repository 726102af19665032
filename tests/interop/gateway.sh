#!/bin/bash
# Chromium, pandas with ipfsspec, and curl over TLS use the gateway. Needs chromium, ffmpeg, curl and openssl.
# The checks are called through `check`.
# shellcheck disable=SC2317
# shellcheck source=tests/rigs/lib.sh
. "$(dirname "$0")/../rigs/lib.sh"
VENV=${CARGO_TARGET_DIR:-$ROOT/target}/ci-tools/gateway
bash "$ROOT/tests/interop/venv.sh" gateway "$VENV" || exit 1

SITE=$SCRATCH/site
mkdir -p "$SITE/data"
echo '<!doctype html><link rel="stylesheet" href="/style.css"><h1></h1><script type="module" src="/app.js"></script>' >"$SITE/index.html"
echo 'h1 { color: rgb(1, 2, 3) }' >"$SITE/style.css"
echo 'document.querySelector("h1").textContent = "Grüße";' >"$SITE/app.js"
echo '/app/* /index.html 200' >"$SITE/_redirects"
echo 'plain text' >"$SITE/data/<img src=x onerror=alert(1)> #ä?.txt"
(echo n; seq 100000) >"$SITE/data/numbers.csv"
# Red for 100 s, then blue. Padded to 75 MB, which is more than a browser buffers.
ffmpeg -v error -f lavfi -i 'color=red:64x64:r=2:d=100[a];color=blue:64x64:r=2:d=20[b];[a][b]concat' -c:v libx264 -g 2 \
  -b:v 5M -maxrate 5M -bufsize 5M -x264-params filler=1 -movflags faststart "$SITE/film.mp4" || exit 1

REPO_OF[node]=$SCRATCH/node
kit node init >/dev/null && CID=$(kit node add -rQ "$SITE") || exit 1
IPFS_NS_MAP=site.test:/ipfs/$CID start_daemon node --gateway 127.0.0.1:0 || exit 1
kit node name publish "$CID" >/dev/null || exit 1
URL=$(cat "$SCRATCH/node/gateway")

check "Chromium opens a site by subdomain and name, seeks in a video" \
  timeout 120 "$VENV/bin/python" "$ROOT/tests/interop/gateway/browser.py" "${URL##*:}" "$CID" "${PEER_OF[node]}" "$(http_of node)"
check "pandas reads ipfs:// and ipns:// through ipfsspec" \
  env -u IPFS_GATEWAY -u IPFSSPEC_GATEWAYS IPFS_PATH="$SCRATCH/node" timeout 120 "$VENV/bin/python" "$ROOT/tests/interop/gateway/tables.py" "$CID"

new_certificate() {
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=gateway -keyout "$SCRATCH/key.pem" \
    -addext 'subjectAltName=DNS:localhost,DNS:*.ipfs.localhost' -out "$SCRATCH/certificate.pem" 2>/dev/null
}
film_over_http2() {
  local version
  version=$(curl -fsSL --noproxy '*' --max-time 60 --cacert "$SCRATCH/certificate.pem" -o "$SCRATCH/film" -w '%{http_version}' \
    "${URL/127.0.0.1/localhost}/ipfs/$CID/film.mp4") && [ "$version" = 2 ] && cmp "$SCRATCH/film" "$SITE/film.mp4"
}
stop_daemon node && new_certificate || exit 1
IPFS_KIT_GATEWAY_CERTIFICATE=$SCRATCH/certificate.pem IPFS_KIT_GATEWAY_CERTIFICATE_KEY=$SCRATCH/key.pem \
  start_daemon node --gateway 127.0.0.1:0 || exit 1
URL=$(cat "$SCRATCH/node/gateway")
check "curl follows to the subdomain over TLS with HTTP/2" film_over_http2
new_certificate
check "a renewed certificate is used without a restart" wait_for 300 film_over_http2
verdict "gateway"
