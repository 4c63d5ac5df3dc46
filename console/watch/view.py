"""The state of a cluster at one moment, as the page "Live" shows it, and the events that lead there. Pure."""

from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, replace
from typing import Any, Final

from ...client.structs import ProblemList
from ...operations.status.problems import fault_lines, note_findings

CUT_OFF: Final = "cut off"
"""The state of a process that runs, but that no other node reaches."""


@dataclass(frozen=True, slots=True)
class Event:
    """A cluster event. `lesson` is a section of the page "Learn", `rule` a number in docs/contributing/rules.md."""

    kind: str  # "bad", "good" or "info"
    title: str
    why: str
    lesson: str
    rule: int | None = None


@dataclass(frozen=True, slots=True)
class BrokerView:
    """One broker. `process` is "running", "paused", "down" or `CUT_OFF` if the console may look at it, else None."""

    broker_id: int
    address: str
    fenced: bool
    in_controlled_shutdown: bool = False
    process: str | None = None
    leads: int = 0
    """Partitions, without those of internal topics."""


@dataclass(frozen=True, slots=True)
class PartitionView:
    """One partition. `log_ends` has the log end offset of each replica that was asked and responded."""

    topic: str
    partition: int
    leader: int | None
    leader_epoch: int
    replicas: tuple[int, ...]
    isr: tuple[int, ...]
    eligible: tuple[int, ...] = ()
    """Eligible leader replicas (KIP-966): not in the ISR, but with all committed records."""
    high_watermark: int | None = None
    log_ends: Mapping[int, int] = field(default_factory=dict)
    stale_leaders: tuple[int, ...] = ()
    """Brokers that still act as its leader, because they do not know of the new one yet."""
    unclean_leader_epoch: int = -1
    """The epoch of the newest unclean election, or -1."""
    faults: Mapping[int, str] = field(default_factory=dict)
    """What is wrong with a replica in a few words, by broker."""

    @property
    def name(self) -> str:
        return f"{self.topic}-{self.partition}"


@dataclass(frozen=True, slots=True)
class ClusterView:
    """The whole cluster. `time_ms` is Unix time."""

    time_ms: int
    controller_id: int | None
    controller_epoch: int
    brokers: tuple[BrokerView, ...]
    partitions: tuple[PartitionView, ...]
    controllers: Mapping[int, str | None] = field(default_factory=dict)
    """The state of each controller's process, or "reachable" and "unreachable" if the console cannot look at it."""
    combined: tuple[int, ...] = ()
    """The numbers for which a broker and a controller are one process."""
    left_out: int = 0
    """Partitions that are not shown because there are too many."""
    reported: ProblemList = field(default_factory=ProblemList)
    is_test_cluster: bool = False
    full_brokers: tuple[int, ...] = ()
    """The brokers whose disks are full."""

    def to_json(self) -> dict[str, Any]:
        plain = asdict(replace(self, reported=ProblemList()))
        del plain["reported"]
        notes = note_findings(self.reported, self.time_ms, events_shown=0)  # the page has a list of events already
        return {**plain, "faults": fault_lines(self.reported), "notes": [note.line for note in notes]}
