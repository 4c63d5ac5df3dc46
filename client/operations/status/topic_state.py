"""The state of a topic in a few words, the same for the command line and the console. Pure."""

from __future__ import annotations

from collections.abc import Container, Iterable
from typing import Final

from ...structs import ConfigEntry, ProblemList, TopicInfo
from .health import is_under_replicated
from .problems import fault_counts

HEALTHY: Final = "healthy"


def topic_state(topic: TopicInfo, full_brokers: Container[int | None], reported: ProblemList) -> str:
    """Returns `HEALTHY`, or how many partitions have which problem. `full_brokers` are those with a full disk."""
    offline = sum(partition.leader is None for partition in topic.partitions)
    full = sum(partition.leader in full_brokers for partition in topic.partitions)
    under = sum(map(is_under_replicated, topic.partitions))
    problems = [f"{offline} offline"] * bool(offline) + [f"{under} under-replicated"] * bool(under)
    problems += [f"{full} on a full disk"] * bool(full)
    state = ", ".join([*problems, *fault_counts(topic.name, reported)]) or HEALTHY
    return f"{state}, read-only copy" if topic.is_copy else state


def may_be_tiered(settings: Iterable[ConfigEntry]) -> bool:
    """False if the settings of a topic show that it is not worth asking for its tiers."""
    return any(each.name == "remote.storage.enable" and each.value == "true" for each in settings)
