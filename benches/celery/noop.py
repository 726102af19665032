"""No-op tasks on Celery. `python -m noop CLIENTS SECONDS` prints their rate and the p99 in ms; driven by benches/throughput.sh."""

import collections
import os
import sys
import time

from celery import Celery

app = Celery("noop", broker=os.environ["BROKER"], backend=os.environ["BROKER"])


@app.task(name="noop", acks_late=True)
def noop() -> None:
    """Acknowledged after its run, so that a lost worker loses no task."""


def main(clients: int, seconds: int) -> None:
    noop.delay().get(timeout=60)
    began, times = time.monotonic(), []
    running = collections.deque((time.monotonic(), noop.delay()) for _ in range(clients))
    while running:
        start, task = running.popleft()
        task.get(timeout=60)
        times.append(time.monotonic() - start)
        if time.monotonic() - began < seconds:
            running.append((time.monotonic(), noop.delay()))
    print(f"{len(times) / (time.monotonic() - began):.0f} {sorted(times)[len(times) * 99 // 100] * 1000:.1f}")


if __name__ == "__main__":
    main(int(sys.argv[1]), int(sys.argv[2]))
