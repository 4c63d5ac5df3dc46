"""A plan to move partitions to other brokers: what it changes, what it copies, and how commands print it."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, Self

from ...client.operations.reassignment import Assignment, target_of
from ...client.structs import BrokerInfo, PartitionInfo
from ...proto.identifiers import TopicPartition
from ..terminal.output import print_json, print_table, say

FILE_VERSION: Final = 1
"""That of the files of kafka-reassign-partitions."""


@dataclass(frozen=True)
class Plan:
    """The replicas of the partitions that should change, and what that costs."""

    before: Mapping[TopicPartition, PartitionInfo]
    after: Assignment
    sizes: Mapping[TopicPartition, int] = field(default_factory=dict)

    def with_moves_of(self, partitions: Collection[PartitionInfo]) -> Self:
        """Adds what an earlier command has begun with these partitions: it belongs to this one now."""
        moving = {
            name_of(each): target_of(each) for each in partitions if each.adding_replicas + each.removing_replicas
        }
        return type(self)(self.before, moving | self.after, self.sizes)

    def copied_bytes(self, partition: TopicPartition) -> int:
        """0 if only the order of the replicas changes."""
        new = set(self.after[partition]) - set(self.before[partition].replicas)
        return len(new) * self.sizes.get(partition, 0)

    @property
    def total_bytes(self) -> int:
        return sum(map(self.copied_bytes, self.after))


def print_plan(plan: Plan, brokers: Mapping[int, BrokerInfo], as_json: bool) -> None:
    """As JSON, in the format of kafka-reassign-partitions, with the bytes that each move copies."""
    if as_json:
        entries = [
            {**name._asdict(), "replicas": replicas, "copied_bytes": plan.copied_bytes(name)}
            for name, replicas in sorted(plan.after.items())
        ]
        print_json({"version": FILE_VERSION, "partitions": entries})
        return
    if not plan.after:
        print("Nothing has to move.")
        return
    rows = [
        (*name, ids(plan.before[name].replicas), ids(replicas), size_text(plan.copied_bytes(name)))
        for name, replicas in sorted(plan.after.items())
    ]
    print_table(("topic", "partition", "replicas now", "new replicas", "copies"), rows)
    print_table(("broker", "rack", "replicas", "leaders", "data"), _broker_rows(plan, brokers))
    say(f"{count_of(len(plan.after), 'partition')} would change, and {size_text(plan.total_bytes)} be copied.")


def _broker_rows(plan: Plan, brokers: Mapping[int, BrokerInfo]) -> list[tuple[object, ...]]:
    """What each broker holds now and afterwards."""
    counts = [[Counter[int](), Counter[int](), Counter[int]()] for _ in range(2)]
    for name, partition in plan.before.items():
        now = target_of(partition)
        for (held, led, size_bytes), replicas in zip(counts, (now, plan.after.get(name, now)), strict=True):
            held.update(replicas)
            led.update(replicas[:1])
            for broker in replicas:
                size_bytes[broker] += plan.sizes.get(name, 0)
    now_counts, new_counts = counts
    return [
        (
            f"broker-{broker}",
            brokers[broker].rack if broker in brokers else None,
            *(f"{old[broker]} -> {new[broker]}" for old, new in zip(now_counts[:2], new_counts[:2], strict=True)),
            f"{size_text(now_counts[2][broker])} -> {size_text(new_counts[2][broker])}",
        )
        for broker in sorted({*brokers, *now_counts[0], *new_counts[0]})
    ]


def size_text(size_bytes: int) -> str:
    """A size with up to three digits, such as 12.3 MB."""
    power = min(4, max(0, (len(str(size_bytes)) - 1) // 3))
    number = size_bytes / 1000**power
    return f"{number:.0f} B" if not power else f"{number:.{2 - min(2, len(str(int(number))) - 1)}f} {' kMGT'[power]}B"


def ids(brokers: Sequence[int]) -> str | None:
    return ",".join(map(str, brokers)) or None


def count_of(number: int, what: str) -> str:
    return f"{number} {what}{'' if number == 1 else 's'}"


def name_of(partition: PartitionInfo) -> TopicPartition:
    return TopicPartition(partition.topic, partition.partition)
