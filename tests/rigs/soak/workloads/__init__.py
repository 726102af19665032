"""One client for each feature. To add one, derive it from `Workload` in a file of its own, and name it here."""

from .base import Workload
from .garbage import Garbage
from .gathered import Gathered
from .jobs import Jobs
from .oversized import Oversized
from .pinning import Pinning
from .pins import Pins
from .settings import Settings
from .spread import Spread
from .tasks import Tasks
from .tiers import Tiers
from .tokens import Tokens
from .versions import Versions

WORKLOADS: dict[str, type[Workload]] = {
    "pins": Pins,
    "gathered": Gathered,
    "pinning": Pinning,
    "oversized": Oversized,
    "spread": Spread,
    "versions": Versions,
    "jobs": Jobs,
    "tasks": Tasks,
    "settings": Settings,
    "tokens": Tokens,
    "garbage": Garbage,
    "tiers": Tiers,
}
