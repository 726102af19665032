"""Moves the copies out of the released Compose file's anonymous volumes as CHANGELOG.md says. Run by cluster.sh."""

import specs
from deployment import FOLDER, assert_kept, await_healthy, docker_network, passed, remove, retire, start, stop, store


def main() -> None:
    network = docker_network()
    released = start(specs.compose(FOLDER, FOLDER / "released"), network)
    await_healthy(released)
    pins = store(released[0], 3)

    # `up` replaces the masters, and leaves the containers of the former service `worker` running.
    assert "worker" not in specs.compose_file()["services"]
    orphans = released[3:]
    stop(released[:3])
    members = start(specs.compose(FOLDER), network)
    await_healthy(members + orphans)
    retire(members[0], orphans)
    for orphan in orphans:
        remove(members[0], orphan)

    stop(members)
    members = start(specs.compose(FOLDER), network)
    await_healthy(members)
    assert_kept(members, pins)
    passed("the content has moved to named volumes, and outlasts `down` and `up`")


if __name__ == "__main__":
    main()
