"""Which copies are tiered, and how much space the plan expects for them."""

from types import SimpleNamespace
from typing import Any

import pytest
from harness.record_batches import record_batch
from klamm.cluster.topic_config import TopicConfig
from klamm.migration.comparison import difference
from klamm.migration.history_size import history_sizes
from klamm.migration.source import Bounds, Fetched
from klamm.migration.tiering import bytes_on_disk, tiering_changes
from klamm.proto.errors import OffsetNotAvailableError
from klamm.proto.identifiers import TopicPartition

type Settings = dict[str, str]
ON = {"remote.storage.enable": "true"}
A_MONTH = {"local.retention.ms": "2592000000"}
A_MINUTE = {"local.retention.ms": "60000"}
SMALL = {"local.retention.bytes": "500"}
SHORT = {"retention.ms": "1000"}


@pytest.mark.parametrize(
    ("theirs", "ours", "tier_bytes", "expected"),
    [
        pytest.param(ON | A_MINUTE, {}, None, ON | A_MINUTE, id="tiered source"),
        pytest.param(ON | A_MONTH, {}, None, ON | A_MONTH, id="longer than the default week"),
        pytest.param({}, {}, 500, ON | SMALL, id="asked for"),
        pytest.param(A_MINUTE, {}, None, {}, id="not tiered"),
        pytest.param({"cleanup.policy": "compact"}, {}, 500, {}, id="compacted"),
        pytest.param({}, ON | SMALL, None, {}, id="tiered by the operator"),
        pytest.param(ON | A_MINUTE, ON | {"local.retention.ms": "5"}, None, {}, id="lowered by the operator"),
        pytest.param(SHORT, ON | A_MINUTE | SHORT, None, {"local.retention.ms": "1000"}, id="retention was lowered"),
        pytest.param({"retention.bytes": "9"}, {"retention.bytes": "9"}, 500, ON, id="less retention than asked for"),
    ],
)
def test_a_copy_keeps_no_more_on_disk_than_its_source(
    theirs: Settings, ours: Settings, tier_bytes: int | None, expected: Settings
) -> None:
    assert tiering_changes(theirs, ours, tier_bytes) == expected
    assert tiering_changes(theirs, ours | expected, tier_bytes) == {}


@pytest.mark.parametrize(
    ("theirs", "ours", "expected"),
    [(ON | A_MINUTE, {}, 91_000), (ON | A_MINUTE, ON | A_MINUTE, 1_100), (ON, ON | SMALL, 600), (ON, ON, 91_000)],
)
def test_the_history_counts_unless_a_local_retention_drops_it(theirs: Settings, ours: Settings, expected: int) -> None:
    copy = TopicConfig.resolve(ours | {"segment.bytes": "100"})
    assert bytes_on_disk(copy, TopicConfig.resolve(theirs), disk_bytes=1_000, history_bytes=90_000) == expected


def test_samples_from_all_partitions_give_the_size_of_the_history() -> None:
    small, empty, large = (TopicPartition("events", number) for number in range(3))
    offsets = {small: range(100, 1_000), empty: range(5, 5), large: range(300)}
    batch_of = {small: bytes(record_batch([bytes(100)])), large: bytes(record_batch([bytes(9_000)]))}

    def read(partition: TopicPartition, offset: int, committed: bool) -> Fetched:
        assert offset in offsets[partition]
        return Fetched(batch_of[partition], Bounds(0, 1_000, 1_000))

    source: Any = SimpleNamespace(patiently=lambda call: call(), history_offsets=lambda _: offsets, read=read)
    assert history_sizes(source, list(offsets)).total() == 900 * len(batch_of[small]) + 300 * len(batch_of[large])


def test_two_sides_that_wait_for_their_buckets_do_not_count_as_equal() -> None:
    partition = TopicPartition("events", 0)
    bounds = Bounds(0, 10, 10)
    side = SimpleNamespace(
        patiently=lambda call: call(),
        bounds=lambda _: {partition: bounds},
        offsets=lambda *_: {partition: 0},
        read=lambda *_, committed: Fetched(b"", bounds),
    )
    migration: Any = SimpleNamespace(source=side, target=side)
    with pytest.raises(OffsetNotAvailableError):
        difference(migration, partition, is_compacted=False, end=10)
