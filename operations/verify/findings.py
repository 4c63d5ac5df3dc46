"""What a comparison of replicas has found, as values and as sentences. Pure."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import asdict, dataclass, field
from typing import Any, Final, Literal, override

from ...base.wording import count_of

FINDINGS_MAX: Final = 20
"""For one partition. More are only counted."""

type Kind = Literal["repaired", "damaged", "different", "lacking", "behind", "not_compared"]

_SENTENCES: Final[dict[Kind, str]] = {
    "repaired": "{offsets} on {brokers}: damaged, and now repaired from another replica",
    "damaged": "{offsets} on {brokers}: damaged, and not repaired yet; `klamm status` says why",
    "different": "{offsets}: {brokers} and {others} have different records",
    "lacking": "{offsets}: the last record of some keys is on {others}, but not on {brokers}",
    "behind": "{offsets} on {brokers}: not compared, because the replica is behind; try again when it is in sync",
    "not_compared": "{brokers}: not compared: {reason}",
}


@dataclass(frozen=True, slots=True)
class Finding:
    """Something that is or was wrong with the replicas on `brokers`."""

    kind: Kind
    brokers: tuple[int, ...]
    first_offset: int | None = None
    end_offset: int | None = None  # the first offset after those concerned
    others: tuple[int, ...] = ()  # the replicas that they differ from
    reason: str = ""

    @override
    def __str__(self) -> str:
        last = (self.end_offset or 0) - 1
        offsets = f"offset {last}" if self.first_offset == last else f"offsets {self.first_offset} to {last}"
        return _SENTENCES[self.kind].format(
            offsets=offsets, brokers=_named(self.brokers), others=_named(self.others), reason=self.reason
        )


@dataclass(slots=True)
class PartitionResult:
    """The result for one partition. Offsets from `first_offset` to below `end_offset` were compared."""

    topic: str
    partition: int
    replicas: tuple[int, ...]
    first_offset: int = 0
    end_offset: int = 0
    read_bytes: int = 0  # on all replicas together
    findings: list[Finding] = field(default_factory=list)
    findings_left_out: int = 0
    ok: bool = True  # all replicas were compared, and are intact and identical now

    def add(self, finding: Finding) -> None:
        """Adds a finding, or extends an earlier one that it continues."""
        self.ok = self.ok and finding.kind == "repaired"
        for place, earlier in enumerate(self.findings):
            if (joined := _joined(earlier, finding)) is not None:
                self.findings[place] = joined
                return
        if len(self.findings) < FINDINGS_MAX:
            self.findings.append(finding)
        else:
            self.findings_left_out += 1


@dataclass(frozen=True, slots=True)
class Verification:
    """The results for all partitions, in the order of their names."""

    partitions: tuple[PartitionResult, ...]

    @property
    def ok(self) -> bool:
        """True if every replica was compared, and all are intact and identical. Damage that was repaired does not
        count.
        """
        return all(partition.ok for partition in self.partitions)

    @property
    def lines(self) -> list[str]:
        """A sentence for each finding. A broker that could not be asked gets one for all its partitions."""
        missed = Counter(
            finding for partition in self.partitions for finding in partition.findings if finding.kind == "not_compared"
        )
        lines = []
        for checked in self.partitions:
            name = f"{checked.topic}-{checked.partition}"
            lines += [f"{name}, {finding}" for finding in checked.findings if missed[finding] <= 1]
            if checked.findings_left_out:
                lines.append(f"{name}, and {count_of(checked.findings_left_out, 'more finding')}")
        return [*lines, *(f"{count} partitions, {finding}" for finding, count in missed.items() if count > 1)]

    @property
    def summary(self) -> str:
        """What was compared, and the verdict."""
        if not self.partitions:
            return "Nothing was checked: there is no topic, or none that you may describe."
        replicas = count_of(sum(len(partition.replicas) for partition in self.partitions), "replica")
        partitions = count_of(len(self.partitions), "partition")
        if self.ok:
            megabytes = sum(partition.read_bytes for partition in self.partitions) / 1e6
            return f"Checked {replicas} of {partitions} ({megabytes:,.1f} MB): all are intact and identical."
        bad = sum(not partition.ok for partition in self.partitions)
        return f'Not verified: {bad} of {partitions}. See "Compare the replicas" in docs/internals/durability.md.'

    def to_json(self) -> dict[str, Any]:
        """Returns plain values for JSON."""
        return {
            "ok": self.ok,
            "findings": self.lines,
            "partitions": [asdict(partition) for partition in self.partitions],
        }


def _joined(earlier: Finding, later: Finding) -> Finding | None:
    if (earlier.kind, earlier.brokers, earlier.others) != (later.kind, later.brokers, later.others):
        return None
    if earlier.first_offset is None or earlier.end_offset is None or later.first_offset is None:
        return earlier if earlier == later else None
    if not earlier.first_offset <= later.first_offset <= earlier.end_offset:
        return None
    end_offset = max(earlier.end_offset, later.end_offset or 0)
    return Finding(earlier.kind, earlier.brokers, earlier.first_offset, end_offset, earlier.others)


def _named(brokers: Sequence[int]) -> str:
    return ", ".join(f"broker-{broker}" for broker in brokers)
