"""Prints which wheels fit this Python, and where its binary is; fails if uv has no name for that."""

import json
import os
import sys


def platform() -> str:
    machine = os.uname().machine
    if machine not in ("x86_64", "aarch64") or sys.maxsize < 2**32:
        sys.exit(1)

    try:
        glibc = int((os.confstr("CS_GNU_LIBC_VERSION") or "").split(".")[1])
    except (IndexError, OSError, ValueError):
        return f"{machine}-unknown-linux-musl"
    known = max(minor for minor in (17, 28, *range(31, 41)) if minor <= glibc)
    return f"{machine}-manylinux_2_{known}"


if sys.implementation.name != "cpython" or sys.abiflags:
    sys.exit(1)
binary = os.path.realpath(getattr(sys, "_base_executable", sys.executable))
print(json.dumps([{"version": sys.version_info[:3], "platform": platform()}, binary]))
