#!/bin/bash
# Makes a virtual environment with the pinned versions of NAME/requirements.txt, unless it is there:  venv.sh NAME FOLDER
set -u
HERE=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)/$1
VENV=$(realpath -m "$2")
cmp -s "$HERE/requirements.txt" "$VENV/requirements.txt" && exit 0
rm -rf "$VENV"
# pyenv chooses the Python by the .python-version above the working folder.
cd "$HERE" || exit 1
python3 -m venv "$VENV" || { echo "no virtual environment can be made: install python3-venv"; exit 1; }
# The file lists all dependencies, so nothing else is looked for. The aiohttp of aioipfs has no wheel, and need not compile its C.
AIOHTTP_NO_EXTENSIONS=1 "$VENV/bin/pip" install --quiet --no-compile --disable-pip-version-check --no-deps -r "$HERE/requirements.txt" || exit 1
cp "$HERE/requirements.txt" "$VENV/requirements.txt"
