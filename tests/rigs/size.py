#!/usr/bin/env python3
"""Starts the rig for size; `size/__init__.py` describes it."""

import sys

if __name__ == "__main__":
    sys.dont_write_bytecode = True
    from size.run import main

    main()
