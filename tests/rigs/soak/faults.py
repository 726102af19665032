"""Faults and an operator's procedures, within docs/reference/reliability.md: any members crash, but one disk is lost at a time."""

import contextlib
import random
import shutil
import signal
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

from .checks import Checks
from .harness import Cluster, Node, NoRoute, expect, until


class Faults:
    """Each fault ends with all members running, and returns those that it was aimed at."""

    def __init__(self, cluster: Cluster, checks: Checks, seed: int):
        self.cluster = cluster
        self.checks = checks
        self.random = random.Random(seed)
        # Members that keep their process and their role, so that a leak in them can show.
        self.spared: list[Node] = []

    def schedule(self) -> Iterator[Callable[[], list[Node]]]:
        """Every fault comes once before any comes again."""
        outages = [self.restart, self.kill_many, self.freeze, self.cut_off, self.wipe_worker, self.wipe_master]
        procedures = [self.drain_briefly, self.retire_worker, self.swap_roles, self.transfer_leader]
        faults = outages + procedures
        while True:
            yield from self.random.sample(faults, len(faults))

    def restart(self) -> list[Node]:
        node = self.victim(self.cluster.members)
        node.stop(self.random.choice([signal.SIGKILL, signal.SIGKILL, signal.SIGTERM]))
        self.stay_away(node)
        node.start()
        return [node]

    def kill_many(self) -> list[Node]:
        nodes = self.unspared(self.random.choice([self.cluster.masters, self.cluster.workers, self.cluster.members]))
        for node in nodes:
            node.stop()

        self.random.shuffle(nodes)
        for node in nodes:
            node.start()
        return nodes

    def freeze(self) -> list[Node]:
        node = self.leader_or_any()
        node.send(signal.SIGSTOP)
        self.stay_away(node)
        node.send(signal.SIGCONT)
        return [node]

    def cut_off(self) -> list[Node]:
        node = self.leader_or_any()
        node.disturb("is cut off")
        node.machine.disconnect()
        self.stay_away(node)
        node.disturb("is connected again")
        node.machine.connect()
        return [node]

    def wipe_worker(self) -> list[Node]:
        return self.wipe(self.cluster.workers, "worker")

    def wipe_master(self) -> list[Node]:
        return self.wipe(self.cluster.masters, "master")

    def wipe(self, nodes: list[Node], role: str) -> list[Node]:
        node = self.victim(nodes)
        holds = list(self.checks.model.holds)
        with self.crashes():
            node.retire()
            self.replace(nodes, node, role)

        # An earlier release has no such probe.
        try:
            until(f"a settled {nodes[-1]}", lambda: nodes[-1].get("/settled"))
            self.checks.copies_are_back(holds)
        except NoRoute as route:
            print(f"LOUD  the copies were not counted after a wipe: {route}", flush=True)
        return [node]

    def drain_briefly(self) -> list[Node]:
        node = self.random.choice(self.cluster.members)
        with self.crashes():
            self.cluster.manage("drain", member=node.peer)
            time.sleep(self.random.uniform(0, 5))
            self.cluster.manage("undrain", member=node.peer)
        return [node]

    def retire_worker(self) -> list[Node]:
        node = self.victim(self.cluster.workers)
        with self.crashes():
            self.cluster.manage("drain", member=node.peer)
            self.replace(self.cluster.workers, node, "worker")
        return [node]

    def swap_roles(self) -> list[Node]:
        master = self.victim(self.cluster.masters)
        worker = self.victim(self.cluster.workers)
        with self.crashes():
            self.set_role(worker, "master", self.cluster.workers, self.cluster.masters)
            self.set_role(master, "worker", self.cluster.masters, self.cluster.workers)
        return [master, worker]

    def transfer_leader(self) -> list[Node]:
        with self.crashes():
            self.cluster.manage("transfer-leader")
        return []

    def unspared(self, nodes: list[Node]) -> list[Node]:
        return [node for node in nodes if node not in self.spared]

    def victim(self, nodes: list[Node]) -> Node:
        return self.random.choice(self.unspared(nodes))

    def leader_or_any(self) -> Node:
        def leader() -> Node:
            peer = self.cluster.leecher.get("cluster/status")["leader"]
            found = [node for node in self.cluster.masters if node.peer == peer]
            expect(found, f"the leader is {peer}")
            return found[0]

        return until("a leader", leader) if self.random.random() < 0.3 else self.random.choice(self.cluster.members)

    def stay_away(self, node: Node) -> None:
        """Lets an outage last: for a moment, until the cluster notices it, or until it makes the member's copies elsewhere."""
        seconds = self.random.choice([0.2, 1, 5, 5, 25])
        time.sleep(seconds)
        if seconds > 1:
            self.checks.outage_is_noticed(node)

    def set_role(self, node: Node, role: str, old: list[Node], new: list[Node]) -> None:
        node.disturb(f"becomes a {role}")
        old.remove(node)
        self.cluster.manage("set-role", member=node.peer, role=role)
        new.append(node)

    def replace(self, nodes: list[Node], node: Node, role: str) -> None:
        """Removes a member, deletes its disk, and lets an empty machine join."""

        def remove() -> None:
            master = self.cluster.master()
            # The reply to an earlier attempt may have been lost.
            if any(member["peer"] == node.peer for member in master.get("cluster/peers")):
                master.post("cluster/remove", {"member": node.peer})

        node.disturb("is removed")
        nodes.remove(node)
        until(f"the removal of {node}", remove)

        node.retire()
        shutil.rmtree(node.repo)
        nodes.append(self.cluster.join(role))

    @contextlib.contextmanager
    def crashes(self) -> Iterator[None]:
        """Up to three members crash and start again in the middle of a procedure."""

        def crash(node: Node, delay: float) -> None:
            time.sleep(delay)
            with node.lock:
                if not node.is_retired:
                    node.stop()
                    node.start()

        victims = self.random.sample(self.unspared(self.cluster.members), self.random.choice([0, 0, 1, 1, 2, 3]))
        with ThreadPoolExecutor(thread_name_prefix="crash") as pool:
            crashes = [pool.submit(crash, node, self.random.uniform(0, 0.5)) for node in victims]
            yield
            for ended in crashes:
                ended.result()
