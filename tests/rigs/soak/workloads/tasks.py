"""Single tasks and batches, sent directly or by gossip, and jobs in the foreground."""

from ..content import Content, upload
from ..harness import PATIENCE, require, until
from .base import Action, Unacknowledged, Workload
from .jobs import checksums

MAX_OPEN_TASKS = 10
BATCH_TASKS = 8


class Tasks(Workload):
    def prepare(self) -> None:
        self.open: list[str] = []
        self.text = upload(self.cluster.leecher, {"text": b"some words\n"}, "pin=true")

    def actions(self) -> list[Action]:
        return [self.send, self.send, self.publish, self.publish, self.send_batch, self.publish_batch, self.run_job]

    def send(self) -> None:
        self.submit(direct=True)

    def publish(self) -> None:
        self.submit(direct=False)

    def send_batch(self) -> None:
        self.submit_batch(direct=True)

    def publish_batch(self) -> None:
        self.submit_batch(direct=False)

    def submit(self, direct: bool) -> None:
        task = {"kind": "word-count", "input": self.text.cid, "direct": direct}
        self.open.append(self.insist([], lambda: self.cluster.leecher.post("tasks", task))["id"])
        self.wait_for_oldest()

    def submit_batch(self, direct: bool) -> None:
        """Its first task is malformed. A fault may leave the others unknown, but each accepted one has to complete."""
        tasks = [{"kind": "No Kind"}] + [{"kind": "word-count", "input": self.text.cid}] * BATCH_TASKS
        order = {"tasks": tasks, "direct": direct, "timeout_ms": 10_000}
        malformed, *others = self.insist([], lambda: self.cluster.leecher.post("tasks/batch", order))["tasks"]
        require(malformed["state"] == "refused", f"a malformed task was not refused: {malformed}")
        require(all(task["state"] in ("pending", "unknown") for task in others), f"a valid task was refused: {others}")

        accepted = [task["id"] for task in others if task["state"] == "pending"]
        self.open += accepted
        self.wait_for_oldest()
        if len(accepted) < BATCH_TASKS:
            raise Unacknowledged(f"only {len(accepted)} tasks were accepted: {others}")

    def wait_for_oldest(self) -> None:
        while len(self.open) > MAX_OPEN_TASKS:
            self.wait(self.open.pop(0))

    def run_job(self) -> None:
        """Its results are new, so they have to come from the workers. It has to outlast every fault, so it is not repeated."""
        leecher = self.cluster.leecher
        files = {str(number): self.random.randbytes(16) for number in range(4)}
        self.model.tasks += len(files)

        with self.offered(files) as content:
            last = leecher.lines("POST", "jobs", {"kind": "hash", "over": content.cid, "chunk": 1}, timeout=PATIENCE)[-1]
        require("done" in last and not last["done"]["failed"], f"a job has not completed: {last}")

        result = Content(last["done"]["cid"], checksums(files))
        result.read_from(leecher)
        leecher.post(f"/api/v0/pin/rm?arg={result.cid}")

    def check(self) -> None:
        for task in self.open:
            self.wait(task)

    def wait(self, task: str) -> None:
        outcome = until(f"the outcome of the task {task}", lambda: self.cluster.leecher.get(f"tasks/wait?id={task}&timeout=20s"))
        require(outcome["state"] == "completed", f"a task has not completed: {outcome}")
