"""Detached jobs over the leecher's files: their results, their pushes, their cancellation and their removal."""

import dataclasses
import hashlib
import time
from collections.abc import Callable
from typing import Any

from ..content import Content, Files
from ..harness import Node, expect, require, until
from ..model import Hold
from .base import Action, Unacknowledged, Workload

MAX_JOBS = 3
# How the names of pushed datasets begin.
PUSHED = "sums-"


def checksums(files: Files) -> Files:
    """The result of a job of the kind `hash` with one task for each file."""
    return {name: f"{hashlib.sha256(data).hexdigest()}  {name}\n".encode() for name, data in files.items()}


@dataclasses.dataclass
class Job:
    id: str
    state: str
    result: Hold | None = None


class Jobs(Workload):
    PAUSE = 3.0

    def prepare(self) -> None:
        self.jobs: list[Job] = []

    def actions(self) -> list[Action]:
        return [self.complete, self.complete, self.cancel, self.publish] if len(self.jobs) < MAX_JOBS else [self.remove]

    def complete(self) -> None:
        files = self.new_files()
        asked_at = time.monotonic()
        status = self.wait(self.submit(lambda: self.cluster.leecher, files, kind="hash"))
        require(status["state"] == "completed", f"a job has not completed: {status}")

        result = Hold(f"the job {status['id']}", status["cid"], Content(status["cid"], checksums(files)))
        self.promise(result, asked_at)
        self.jobs.append(Job(status["id"], "completed", result))

    def publish(self) -> None:
        """A job pushes one version, however many leaders it has had."""
        name = f"{PUSHED}{next(self.numbers)}"
        status = self.wait(self.submit(self.master, self.new_files(), kind="hash", push=f"dataset:{name}"))
        require(status["pushed"], f"a job has pushed nothing: {status}")
        require(status["pushed"].endswith("@1") or status["name"] in self.model.doubtful, f"a job has pushed twice: {status}")

        version = self.read(f"registry/version?kind=dataset&arg={name}")
        require(version["cid"] == status["cid"], f"{version} is not the result of {status}")
        self.delete(status["id"], self.master)
        self.delete_dataset(name)

    def cancel(self) -> None:
        """The state in the reply is final. The job may have been faster than its cancellation."""
        job = self.submit(lambda: self.cluster.leecher, self.new_files(), kind="nap")
        time.sleep(self.random.random())

        def cancel() -> Any:
            status = self.cluster.leecher.get(f"jobs/status?id={job}")
            return status if status["ended_ms"] else self.cluster.leecher.post(f"jobs/cancel?id={job}")

        status = self.insist([], cancel)
        require(status["state"] in ("cancelled", "completed"), f"a job was not cancelled: {status}")
        self.jobs.append(Job(job, status["state"]))
        if status["state"] == "completed":
            raise Unacknowledged(f"the job {job} has completed first")

    def remove(self) -> None:
        self.check()
        job = self.random.choice(self.jobs)
        if job.result:
            self.model.release(job.result)
        self.delete(job.id, lambda: self.cluster.leecher)
        self.jobs.remove(job)

    def check(self) -> None:
        listed = {job["id"]: job for job in self.read("jobs")["jobs"]}
        for job in self.jobs:
            state = listed.pop(job.id, {}).get("state", "not listed")
            require(state == job.state, f"check 1: the job {job.id} was {job.state}, and is now {state}")

        # A late attempt makes a removed job again, and one on another master a second job.
        require({job["name"] for job in listed.values()} <= self.model.doubtful, f"removed jobs are listed: {listed}")

    def remove_all(self) -> None:
        for job in self.read("jobs")["jobs"]:
            self.delete(job["id"], self.master)
        for version in self.read("registry?kind=dataset")["versions"]:
            if version["name"].startswith(PUSHED):
                self.delete_dataset(version["name"])

    def submit(self, submitter: Callable[[], Node], files: Files, **keys: str) -> str:
        """The input leaves the leecher as soon as the job no longer needs its submitter."""
        key = f"job-{next(self.numbers)}"
        self.model.tasks += len(files)

        def submit() -> str:
            status = submitter().post(f"jobs/submit?key={key}", {**keys, "name": key, "over": content.cid, "chunk": 1})
            expect(status["state"] != "pending", status)
            return status["id"]

        with self.offered(files) as content:
            return self.insist([key], submit)

    def wait(self, job: str) -> Any:
        def ended() -> Any:
            status = self.member().get(f"jobs/status?id={job}&wait_ms=5000")
            expect(status["state"] not in ("pending", "running"), status)
            return status

        return until(f"the end of the job {job}", ended)

    def delete(self, job: str, remover: Callable[[], Node]) -> None:
        self.insist([], lambda: remover().post(f"jobs/rm?id={job}"), done_if=404)

    def delete_dataset(self, name: str) -> None:
        self.insist([], lambda: self.member().post("registry/rm", {"kind": "dataset", "reference": name, "all": True}), done_if=404)
