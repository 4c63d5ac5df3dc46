"""What a campaign implements: a `Workload` that keeps the cluster busy, and a `Checker` that judges the outcome."""

import logging
import time
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Collection
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from campaigns.cluster.cluster import Cluster
from campaigns.history.history import Fault

_STARTED: Final = time.monotonic()
_logger: Final = logging.getLogger("campaigns")
_logger.setLevel(logging.INFO)


def say(text: str) -> None:
    """Prints a step of the campaign, and writes it to the campaign's log."""
    print(f"{time.monotonic() - _STARTED:7.1f} s  {text}", flush=True)
    _logger.info(text)


@dataclass(frozen=True, slots=True)
class Options:
    """The choices for one run. The command's `--help` explains them."""

    seed: int
    folder: Path
    seconds: float  # infinite if `rounds` is the limit
    rounds: int | None = None
    only: Collection[str] = ()
    secure: bool = False
    loopback: bool = False
    workers: int = 4
    pace_s: float = 0.03
    s3: str = "garage"


@dataclass(slots=True)
class Report:
    """The outcome of one run. The run has passed if there are no problems."""

    problems: list[str] = field(default_factory=list)
    tables: list[str] = field(default_factory=list)
    counts: Counter[str] = field(default_factory=Counter)
    fault_seconds: float = 0.0  # how long faults were injected


class Workload(ABC):
    """The clients of a campaign. It is created when the cluster is up."""

    target_topics: Collection[str] = ()
    """Faults that hit a leader choose a partition of these topics, or of any topic if this is empty."""

    def __init__(self, cluster: Cluster, options: Options, report: Report) -> None:
        self.cluster = cluster
        self.options = options
        self.report = report

    @abstractmethod
    def start(self) -> None:
        """Creates the topics and starts the clients."""

    def note_fault(self, fault: Fault) -> None:
        """Is called when a fault begins, and again when it ends."""

    def finish(self) -> None:
        """Lets the clients complete their work. All faults have ended by now."""

    def close(self) -> None:
        """Kills whatever still runs. It is always called, even if `start` failed."""


class Checker[W: Workload]:
    """Judges a run. A method adds to the report's problems if the run can continue, and raises if it cannot."""

    def __init__(self, workload: W) -> None:
        self.workload = workload
        self.cluster = workload.cluster
        self.report = workload.report

    def after_round(self) -> None:
        """Is called after each fault, if the campaign injects them one at a time."""
        self.cluster.await_healthy()

    def before_stop(self) -> None:
        """Is called when the workload has finished, while the nodes still run."""

    def after_stop(self) -> None:
        """Is called when the nodes have shut down, so that their files no longer change."""
