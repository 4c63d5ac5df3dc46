"""Why the partitions of a topic refuse writes."""

from types import SimpleNamespace
from typing import Any

from harness.fake_admin import partition_info, topic_info
from klamm.client.structs import PartitionInfo
from klamm.operations.status.topic_state import write_refusals


def reasons(*partitions: PartitionInfo, minimum: int = 2, is_copy: bool = False) -> dict[str, list[int]]:
    """The disk of broker 3 is full."""
    settings: Any = [SimpleNamespace(name="min.insync.replicas", value=str(minimum))]
    found = write_refusals(topic_info(*partitions)._replace(is_copy=is_copy), settings, {3})
    return {each.reason: each.partitions for each in found}


def test_each_reason_names_its_partitions() -> None:
    assert reasons(
        partition_info(0, isr=(1, 2)),
        partition_info(1, leader=None, isr=(), eligible=(1,)),
        partition_info(2, isr=(1,), eligible=(2,)),
        partition_info(3, leader=3),
    ) == {"no_leader": [1], "not_enough_replicas": [2], "disk_full": [3]}
    assert reasons(partition_info(0), partition_info(1), is_copy=True) == {"read_only_copy": [0, 1]}


def test_a_minimum_that_was_raised_counts_although_no_replica_is_eligible() -> None:
    assert reasons(partition_info(isr=(1, 2)), minimum=3) == {"not_enough_replicas": [0]}


def test_no_more_replicas_are_needed_than_the_partition_has_before_a_move() -> None:
    assert reasons(partition_info(replicas=(1,), isr=(1,))) == {}
    assert reasons(partition_info(replicas=(1, 2), isr=(1,))._replace(adding_replicas=(2,))) == {}
