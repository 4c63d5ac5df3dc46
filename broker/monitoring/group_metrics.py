"""Metrics of the groups that this broker coordinates, with kafka_exporter's names.

A partition's end may be known to another broker only. Then its lag is missing here until that broker was asked
(`remote_offsets.py`).
"""

from collections import Counter
from collections.abc import Callable, Iterator
from typing import Final

from ...node.monitoring.metrics import Family, Kind, Sample, gauge, label
from ...proto.identifiers import Offset, TopicPartition
from ..groups.coordinator import GroupCoordinator
from ..groups.group_request import GroupState
from .partition_metrics import labels_of

type EndOffsetOf = Callable[[TopicPartition], Offset | None]

_STATES: Final = {
    "preparingrebalance": GroupState.PREPARING_REBALANCE,
    "completingrebalance": GroupState.COMPLETING_REBALANCE,
    "stable": GroupState.STABLE,
    "dead": GroupState.DEAD,
    "empty": GroupState.EMPTY,
}


def group_families(groups: GroupCoordinator, end_offset_of: EndOffsetOf) -> Iterator[Family]:
    """Yields metrics with a sample for each group, and for each partition of which it has committed an offset.

    Groups that have been empty for a week are only counted.
    """
    states = Counter(group.state for group in groups.recent_groups())
    states[GroupState.EMPTY] += groups.group_count() - states.total()
    prefix = "kafka_coordinator_group_groupmetadatamanager_numgroups"
    yield gauge(prefix, "Groups that this broker coordinates.", states.total())
    for name, state in _STATES.items():
        yield gauge(f"{prefix}{name}", f"Groups in the state {state.value}.", states[state])
    yield Family(
        "kafka_consumergroup_members",
        Kind.GAUGE,
        "Members of the group.",
        (Sample(group.member_count, label("consumergroup", group.group_id)) for group in groups.recent_groups()),
    )
    yield Family(
        "kafka_consumergroup_current_offset", Kind.GAUGE, "The committed offset of the group.", _offsets(groups)
    )
    yield Family(
        "kafka_consumergroup_lag",
        Kind.GAUGE,
        "Records between the committed offset of the group and the high watermark.",
        _lags(groups, end_offset_of),
    )


def _offsets(groups: GroupCoordinator) -> Iterator[Sample]:
    for group_id, offsets in groups.committed_offsets():
        group = label("consumergroup", group_id)
        for name, value in tuple(offsets.items()):
            yield Sample(value.offset, f"{group},{labels_of(*name)}")


def _lags(groups: GroupCoordinator, end_offset_of: EndOffsetOf) -> Iterator[Sample]:
    for group_id, offsets in groups.committed_offsets():
        group = label("consumergroup", group_id)
        for name, value in tuple(offsets.items()):
            end_offset = end_offset_of(name)
            if end_offset is not None:
                yield Sample(max(0, end_offset - value.offset), f"{group},{labels_of(*name)}")
