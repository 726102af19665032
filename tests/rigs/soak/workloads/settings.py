"""Changes settings of the cluster on one master, and reads them on another."""

from ..harness import require, until
from ..model import Register
from .base import Action, Workload

# Each write adds a new number to these, which are too high to hinder the other workloads.
LOWEST = {"pins.copy_rate": 50 << 20, "tasks.per_author": 10_000, "storage.scrub_rate": 8 << 20}


class Settings(Workload):
    PAUSE = 4.0

    def prepare(self) -> None:
        self.registers: dict[str, Register] = {}

    def actions(self) -> list[Action]:
        return [self.change]

    def change(self) -> None:
        key = self.random.choice(list(LOWEST))
        value = LOWEST[key] + next(self.numbers)
        write = f"{key}={value}"
        self.insist([write], lambda: self.master().post("cluster/config", {"key": key, "value": str(value)}))

        self.registers.setdefault(key, Register()).write(value, write in self.model.doubtful)
        self.check()

    def check(self) -> None:
        settings = until("the settings", lambda: self.master().get("cluster/config"))["settings"]
        values = {setting["key"]: setting["value"] for setting in settings}
        for key, register in self.registers.items():
            require(register.allows(values.get(key)), f"check 1: {key} is {values.get(key)}, not {register.acknowledged}")
