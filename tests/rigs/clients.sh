#!/usr/bin/env bash
# Checks that programs for a release's Python client, JavaScript client and MCP tools still work: today's have all that
# it had, and its clients pass their own tests against IPFS_KIT_BIN. Their sources come from this repository's history.
#   clients.sh COMMIT [python] [javascript] [mcp]    all by default; FULL=1 adds the slow tests, and COMPARE_ONLY=1 runs none
# shellcheck source=tests/rigs/lib.sh disable=SC2317,SC2329 # `check` calls the functions
. "$(dirname "$0")/lib.sh"
RELEASE=${1:?usage: clients.sh COMMIT [python] [javascript] [mcp]}
shift
[ $# -gt 0 ] || set -- python javascript mcp

HERE=$ROOT/tests/rigs/clients
OLD=$SCRATCH/released
TOOLS=$(realpath -m "${CARGO_TARGET_DIR:-$ROOT/target}/ci-tools")
PYTHON=$TOOLS/python-sdk/bin/python
TSC=$ROOT/sdk/js/node_modules/.bin/tsc
BIN=$(realpath "$BIN")
CHECK_LINES=60
export IPFS_KIT_BIN=$BIN no_proxy='*'
unset PYTHONPATH PYTHONDONTWRITEBYTECODE

# compare FOLDER COMMAND…: the command describes the release's folder, then today's.
compare() {
  "${@:2}" "$OLD/$1" >old.json && "${@:2}" "$ROOT/$1" >new.json && python3 "$HERE/compare.py" old.json new.json
}

released_python_works() (
  # test_contract.py would ask the client to cover routes that came later.
  tests=(--ignore tests/frameworks --ignore tests/test_contract.py -k 'not glob_edge_cases')
  [ -n "${FULL:-}" ] ||
    tests=(tests/test_{client,registry,arrow,fs,plugins}.py tests/test_loader.py::test_other_files_from_another_member
      -k 'not (bounded_memory or training or sharded or parquet or zarr or pandas or zeros or indexer)')

  # It comes before today's client, which may be installed in the same environment.
  export PYTHONPATH=$SCRATCH/site-packages
  cd "$OLD/sdk/python" &&
    "$PYTHON" -m flit_core.wheel --outdir dist &&
    "$PYTHON" -m zipfile --extract dist/*.whl "$PYTHONPATH" &&
    timeout 600 "$ROOT/tests/rigs/as_system_python.sh" "$PYTHON" -m pytest -q --tb=short --basetemp "$SCRATCH/t" "${tests[@]}"
)

# The tests import the package by its own name, which leads to the release's `dist`.
released_javascript_works() (
  tests=()
  [ -n "${FULL:-}" ] || tests=(--test-name-pattern '^(?!a large file|<root>).')
  cd "$OLD/sdk/js" &&
    "$TSC" --noCheck --declaration false --rootDir src &&
    FULL='' timeout 600 node --test-reporter spec "${tests[@]}" tests/client.test.mjs
)

# Sets up what the calls in tests/interop/mcp/calls.json expect.
mcp_tools_are_kept() {
  printf '#!/bin/sh\ncp -r input/. output/\n' >copy
  printf '#!/bin/sh\nexec sleep 600\n' >hang
  chmod +x copy hang
  mkdir -p shared/notes
  for n in 1 2 3 4 5; do echo "note $n" >"shared/notes/note $n.txt"; done

  IPFS_KIT_TASKS_HANDLERS="copy=$SCRATCH/copy,hang=$SCRATCH/hang" start_daemon master --gateway off &&
    kit master cluster init >/dev/null &&
    kit master meta put "$(kit master add -q -r shared/notes)" --title "Annual notes" --tag report >/dev/null &&
    timeout 200 "$TOOLS/mcp/bin/python" "$HERE/describe_mcp.py" "$OLD/tests/interop/mcp/calls.json" \
      "$BIN" --repo master mcp --allow-write --allow-folder shared >mcp.json &&
    python3 "$HERE/compare.py" "$ROOT/tests/fixtures/released/$RELEASE-mcp.json" mcp.json
}

git -C "$ROOT" cat-file -e "$RELEASE^{commit}" 2>/dev/null || {
  echo "LOUD  the released clients were NOT checked: commit $RELEASE is not in this clone (is it shallow?)"
  exit 77
}
cd "$SCRATCH" && mkdir "$OLD" || exit 1
git -C "$ROOT" archive "$RELEASE" sdk examples docs/reference tests/interop/mcp tests/rigs | tar -x -C "$OLD" || exit 1

for part in "$@"; do
  case $part in
  python)
    bash "$ROOT/tests/interop/venv.sh" ../../sdk/python "$TOOLS/python-sdk" || exit 1
    check "Python has the released names, signatures and types" compare sdk/python "$PYTHON" "$HERE/describe_python.py"
    [ -n "${COMPARE_ONLY:-}" ] || check "the released Python client works" released_python_works
    ;;
  javascript)
    [ -x "$TSC" ] || npm ci --prefix "$ROOT/sdk/js" --no-audit --no-fund --loglevel=error || exit 1
    check "JavaScript has the released names, signatures and types" compare sdk/js node "$HERE/describe_js.mjs"
    [ -n "${COMPARE_ONLY:-}" ] || check "the released JavaScript client works" released_javascript_works
    ;;
  mcp)
    bash "$ROOT/tests/interop/venv.sh" mcp "$TOOLS/mcp" || exit 1
    check "MCP has the released tools, parameters and result keys" mcp_tools_are_kept
    ;;
  *)
    echo "unknown part '$part'; expected python, javascript or mcp"
    exit 2
    ;;
  esac
done
verdict "clients of $RELEASE"
