#!/bin/bash
# The HTTP example of the Python package ipfs_kit_py, and its 13 endpoints, with requests (PyPI); then uploads whose response must
# wait: from a client that reads last, and behind nginx. Needs root, for a network namespace in which port 8000 is free.
# shellcheck source=tests/rigs/lib.sh
. "$(dirname "$0")/../rigs/lib.sh"
HERE=$ROOT/tests/interop/requests
VENV=${CARGO_TARGET_DIR:-$ROOT/target}/ci-tools/requests
if [ "${1:-}" != inside ]; then
  bash "$HERE/../venv.sh" requests "$VENV" && unshare --net bash "$0" inside
  exit $?
fi
ip link set lo up
export no_proxy='*'
start_daemon node --host 127.0.0.1 --port 8000 --workers 4 --log-level INFO || exit 1
start_daemon other || exit 1
kit node cluster init >/dev/null || exit 1
cd "$SCRATCH" || exit 1
echo "an example" >example.txt

cat >nginx.conf <<CONF
daemon off; master_process off; pid nginx.pid; error_log stderr;
events {}
http {
  access_log off; client_max_body_size 0;
  client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path other; uwsgi_temp_path other; scgi_temp_path other;
  server { listen 127.0.0.1:8001; location / { proxy_pass http://127.0.0.1:8000; } }
  server {
    listen 127.0.0.1:8002;
    proxy_http_version 1.1; proxy_request_buffering off; proxy_buffering off; proxy_set_header Connection "";
    location / { proxy_pass http://127.0.0.1:8000; }
  }
}
CONF
mkdir nginx
nginx -p "$SCRATCH/nginx" -e stderr -c "$SCRATCH/nginx.conf" &
PIDS+=("$!")
wait_for 100 curl -sf http://127.0.0.1:8002/health || { echo "nginx did not start"; exit 1; }

PYTHON=(timeout 400 "$VENV/bin/python")
"${PYTHON[@]}" "$HERE/example.py" >example.out 2>&1 && echo ended >>example.out
check "the example runs as it is" grep -Pzq "(?s)Retrieved content: b'an example.*Directory contents.*ended" example.out
check "the 13 endpoints" "${PYTHON[@]}" "$HERE/check.py" endpoints 8000 "${SWARM_OF[other]}"
check "browsers cannot use GET" "${PYTHON[@]}" "$HERE/check.py" browsers 8000
check "100,000 files from a client that reads last" "${PYTHON[@]}" "$HERE/check.py" many_files 8000
check "progress behind nginx with its defaults" "${PYTHON[@]}" "$HERE/check.py" progress 8001
check "progress behind nginx without buffers" "${PYTHON[@]}" "$HERE/check.py" progress 8002
verdict requests
