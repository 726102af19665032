"""Runs every command, route and call of the clients on a large cluster and on one with a tenth of everything.

    size.py [--scale FRACTION] [--once] [--subjects SUBJECT…]

It fails if a call does, if a list is cut off, or if an interface has an entry without a case. It prints time, CPU and
peak memory at both sizes, the worst growth first, and asserts nothing about them.

`site` builds a cluster, and `cases` is the registry of what runs on it. The cases are in `pins`, `versions`, `work`,
`access`, `backups`, `limits` and `endings`, and run in that order. `coverage` compares them with the interfaces.
"""
