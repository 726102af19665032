"""Clients use the features of a cluster at once while its members fail; a model of the acknowledged calls checks the outcome.

run.py       the phases of a run; start reading here
harness.py   daemons, calls, bounded waits and the history
network.py   a network namespace for each daemon
faults.py    what happens to the members
buckets.py   what happens to the objects of their S3 tiers
content.py   folders that overlap
blocks.py    the copies of each block of a spread pin
workloads/   one client for each feature
model.py     what the cluster has promised
checks.py    content reads back, the health is true, space comes back
levels.py    memory and open files in long runs
"""
