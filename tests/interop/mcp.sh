#!/bin/bash
# The official MCP clients for Python and JavaScript call every tool of a real cluster, on stdio and over HTTP, in both
# protocol revisions; then the limits and guards.
# shellcheck source=tests/rigs/lib.sh
. "$(dirname "$0")/../rigs/lib.sh"
HERE=$ROOT/tests/interop/mcp
VENV=${CARGO_TARGET_DIR:-$ROOT/target}/ci-tools/mcp
bash "$HERE/../venv.sh" mcp "$VENV" || exit 1
[ -d "$HERE/node_modules" ] || npm ci --prefix "$HERE" --no-audit --no-fund --loglevel=error || exit 1
export no_proxy='*' BIN PYTHONPATH=$ROOT/tests/rigs
cd "$SCRATCH" || exit 1
cat >copy <<'SCRIPT'
#!/bin/sh
cp -r input/. output/
printf '0%%\r\033[32m100%%'
SCRIPT
printf '#!/bin/sh\nexec sleep 600\n' >hang
chmod +x copy hang
IPFS_KIT_API_AUTH=required start_daemon master && kit master cluster init >/dev/null || exit 1
JOIN=$(kit master cluster token create --role worker --format json | jq -r .token)
IPFS_KIT_TASKS_HANDLERS="copy=$SCRATCH/copy,hang=$SCRATCH/hang" \
  start_daemon worker --role worker --join "${SWARM_OF[master]}" --token "$JOIN" || exit 1
mkdir -p shared/notes
for n in 1 2 3 4 5; do echo "note $n" >"shared/notes/note $n.txt"; done
kit master meta put "$(kit master add -q -r shared/notes)" --title "Annual notes" --tag report >/dev/null || exit 1
kit master dataset push -q notes shared/notes >/dev/null || exit 1
TOKEN=$(kit master auth create assistant --scope read,write,tasks --format json | jq -r .token)
READER=$(kit master auth create reader --scope read --format json | jq -r .token)
for name in master worker; do
  IPFS_KIT_PATH=${REPO_OF[$name]} "$BIN" mcp --allow-write --allow-folder shared --port 0 2>"$name.mcp" &
  PIDS+=("$!")
  wait_for 300 grep -q http:// "$name.mcp" || { cat "$name.mcp"; exit 1; }
done
URL=$(grep -o 'http://.*' master.mcp) OPEN_URL=$(grep -o 'http://.*' worker.mcp)
export TOKEN READER URL OPEN_URL

CHECK_LINES=40
check "Python calls every tool" timeout 200 "$VENV/bin/python" "$HERE/check.py" tools
check "JavaScript calls every tool" timeout 200 node "$HERE/check.js"
check "pages, limits, local files, tokens and guards" timeout 200 "$VENV/bin/python" "$HERE/check.py" guards
verdict mcp
