"""The cases of tier_losses.py. Each gets a bucket on a real server, and works below a prefix of its own.

steps.py       a node with a tier, and ways to damage its objects
repair.py      adds, imports, restores and the cluster store lost blocks again
checking.py    what notices a loss, and what it reports
ownership.py   snapshots, clones and copies of a repo
recovery.py    content of which the bucket has only a part
released.py    repos and buckets of a release
"""
