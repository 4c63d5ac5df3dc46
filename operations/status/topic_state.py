"""The state of a topic in a few words, the same for the command line and the console. Pure."""

from collections.abc import Container, Iterable
from typing import Final, NamedTuple

from ...base.wording import partition_list
from ...client.structs import ConfigEntry, ProblemList, TopicInfo
from .health import is_under_min_isr, is_under_replicated
from .problems import fault_counts

HEALTHY: Final = "healthy"
_REASONS: Final = {
    "read_only_copy": "the topic is a read-only copy until `klamm migrate promote`, or until its restore has finished",
    "no_leader": "there is no leader",
    "disk_full": "the leader's disk is full",
    "not_enough_replicas": "fewer replicas are in sync than min.insync.replicas requires",
}


class WriteRefusal(NamedTuple):
    """One reason why some partitions of a topic refuse writes."""

    reason: str  # a key of `_REASONS`
    partitions: list[int]
    message: str


def topic_state(topic: TopicInfo, full_brokers: Container[int | None], reported: ProblemList) -> str:
    """Returns `HEALTHY`, or how many partitions have which problem. `full_brokers` are those with a full disk."""
    offline = sum(partition.leader is None for partition in topic.partitions)
    full = sum(partition.leader in full_brokers for partition in topic.partitions)
    under = sum(map(is_under_replicated, topic.partitions))
    counts = {"offline": offline, "under-replicated": under, "on a full disk": full}
    problems = [f"{count} {problem}" for problem, count in counts.items() if count]
    state = ", ".join([*problems, *fault_counts(topic.name, reported)]) or HEALTHY
    return f"{state}, read-only copy" if topic.is_copy else state


def write_refusals(
    topic: TopicInfo, settings: Iterable[ConfigEntry], full_brokers: Container[int | None]
) -> list[WriteRefusal]:
    """Returns why producers cannot write to the topic now. It is empty if every partition accepts writes."""
    minimum = next((int(entry.value) for entry in settings if entry.name == "min.insync.replicas"), 1)
    refusing = {
        "read_only_copy": [info.partition for info in topic.partitions if topic.is_copy],
        "no_leader": [info.partition for info in topic.partitions if info.leader is None],
        "disk_full": [info.partition for info in topic.partitions if info.leader in full_brokers],
        "not_enough_replicas": [info.partition for info in topic.partitions if is_under_min_isr(info, minimum)],
    }
    refusals = []
    for reason, numbers in refusing.items():
        if numbers:
            writes = "Writes with acks=all" if reason == "not_enough_replicas" else "Writes"
            names = partition_list([f"{topic.name}-{number}" for number in numbers])
            refusals.append(WriteRefusal(reason, numbers, f"{writes} to {names} are refused: {_REASONS[reason]}."))
    return refusals


def may_be_tiered(settings: Iterable[ConfigEntry]) -> bool:
    """Returns True if the settings of a topic enable tiering, so that it is worth asking for its tiers."""
    return any(entry.name == "remote.storage.enable" and entry.value == "true" for entry in settings)
