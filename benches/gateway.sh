#!/bin/bash
# The gateway beside Kubo's (IPFS_BIN) and nginx: a small file under load, a large one as a file and as CAR, a large listing.
# MIB (1024) and ENTRIES (100000) are the sizes, ROUNDS (3) and LOAD_SECONDS (2) the effort. Needs wrk, nginx and curl.
# shellcheck source=benches/kubo.sh
. "$(dirname "$0")/kubo.sh"
MIB=${MIB:-1024} ENTRIES=${ENTRIES:-100000} ROUNDS=${ROUNDS:-3} LOAD_SECONDS=${LOAD_SECONDS:-2}
have_kubo || { echo "name Kubo's binary in IPFS_BIN"; exit 1; }
declare -A URL PID PID_OF

mkdir "$SCRATCH/www" "$SCRATCH/many"
make_file "$SCRATCH/www/small" 10240 1
make_file "$SCRATCH/www/large" $((MIB << 20)) 2
(cd "$SCRATCH/many" && seq -f 'file-%06.0f.txt' "$ENTRIES" | xargs touch)
export IPFS_KIT_PATH=$SCRATCH/kit
"$BIN" init >/dev/null || exit 1
SMALL=$("$BIN" add -Q "$SCRATCH/www/small") LARGE=$("$BIN" add -Q "$SCRATCH/www/large") MANY=$("$BIN" add -rQ "$SCRATCH/many")
mv "$SCRATCH/www/small" "$SCRATCH/www/$SMALL" && mv "$SCRATCH/www/large" "$SCRATCH/www/$LARGE" || exit 1

start_daemon kit --gateway 127.0.0.1:0 || exit 1
kubo_start kubo || exit 1
kubo add -Q "$SCRATCH/www/$SMALL" "$SCRATCH/www/$LARGE" >/dev/null || exit 1
"$BIN" dag export "$MANY" | kubo dag import --pin-roots=false >/dev/null || exit 1
PORT=$(python3 -c 'import socket; print(socket.create_server(("127.0.0.1", 0)).getsockname()[1])')
cat >"$SCRATCH/nginx.conf" <<END
daemon off; user $(id -un) $(id -gn); worker_processes auto; pid nginx.pid; events {}
http {
  access_log off; sendfile on; tcp_nopush on; keepalive_requests 1000000;
  client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp; uwsgi_temp_path tmp; scgi_temp_path tmp;
  server { listen 127.0.0.1:$PORT; root www; }
}
END
PATH=$PATH:/usr/sbin nginx -p "$SCRATCH" -c nginx.conf -e nginx.log &
PIDS+=("$!")
URL=([kit]=$(cat "$SCRATCH/kit/gateway")/ipfs [kubo]=$(cat "$SCRATCH/kubo/gateway")/ipfs [nginx]=http://127.0.0.1:$PORT)
PID=([kit]=${PID_OF[kit]} [kubo]=$KUBO_PID)
fetch() { curl -fsS --noproxy '*' --max-time 120 "$@"; }
wait_for 50 fetch "${URL[nginx]}/$SMALL" || exit 1
sync

# download ROW SIDE PATH: records the milliseconds.
download() {
  local seconds
  seconds=$(fetch -o /dev/null -w '%{time_total}' "${URL[$2]}/$3") || exit 1
  noted "$1" "$2" "$seconds"
}
kib() { awk -v key="$2:" '$1 == key { print $2 }' "/proc/${PID[$1]}/status"; }

for side in kit kubo nginx; do
  # Writing 5 resets the peak.
  [ $side = nginx ] || { echo 5 >"/proc/${PID[$side]}/clear_refs"; before=$(kib $side VmRSS); }
  fetch "${URL[$side]}/$LARGE" | cmp - "$SCRATCH/www/$LARGE" || exit 1
  for ((round = 0; round < ROUNDS; round++)); do
    download file $side "$LARGE"
    [ $side = nginx ] || download car $side "$LARGE?format=car"
  done
  [ $side = nginx ] || TIMES[memory/$side]=$((($(kib $side VmHWM) - before) / 1024))
done

cat >"$SCRATCH/report.lua" <<'END'
function done(run, latency)
  local failed = run.errors.status + run.errors.connect + run.errors.read + run.errors.write
  print(string.format("%d %.1f %d", run.requests * 1e6 / run.duration, latency:percentile(99) / 1000, failed))
end
END
for ((round = 0; round < ROUNDS; round++)); do
  for side in kit kubo nginx; do
    read -r rate p99 failed < <(wrk -t1 -c64 -d"$LOAD_SECONDS" -s "$SCRATCH/report.lua" "${URL[$side]}/$SMALL" | tail -n 1)
    [ "$failed" = 0 ] || { echo "$failed requests to $side failed"; exit 1; }
    TIMES[rate/$side]+=" $rate" TIMES[p99/$side]+=" $p99"
  done
done
for side in kit kubo; do download listing $side "$MANY/"; done

# table_row ROW LABEL: the medians, and ours as a multiple of the others.
table_row() {
  local side values medians=()
  for side in kit kubo nginx; do
    read -ra values <<<"${TIMES[$1/$side]:--}"
    medians+=("$(median "${values[@]}")")
  done
  awk -v label="$2" 'function ratio(other) { return other + 0 ? sprintf("%.2f", $1 / other) : "-" }
    { printf "| %s | %s | %s | %s | %s | %s |\n", label, $1, $2, $3, ratio($2), ratio($3) }' <<<"${medians[*]}"
}
echo "$(machine); Kubo $(kubo version -n)"
echo '| work | ipfs-kit | Kubo | nginx | × Kubo | × nginx |'
echo '|---|---|---|---|---|---|'
table_row rate '10 KiB, 64 connections: requests a second'
table_row p99 'the same: p99, ms'
table_row file "$MIB MiB as a file, ms"
table_row car "$MIB MiB as CAR, ms"
table_row memory 'extra memory for both, MiB'
table_row listing "listing of $ENTRIES entries (ours: the first page), ms"
