#!/usr/bin/env python3
"""Starts the test that crosses features; `soak/__init__.py` describes it."""

import sys

if __name__ == "__main__":
    sys.dont_write_bytecode = True
    from soak.run import main

    main()
