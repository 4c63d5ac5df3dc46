"""When records are uploaded, which objects are merged, and what retention keeps of a tiered partition."""

from collections import Counter
from random import Random

import pytest
from klamm.broker.bucket.objects import BLOCKS_MAX, OBJECT_BYTES, end_of, records_bytes_of
from klamm.broker.log.segments.segment_age import SegmentAge
from klamm.broker.replication.retention.rule import Holds, Limits, new_start
from klamm.broker.tiering.rules import (
    MERGE_PERIOD_MS_MAX,
    MERGED_BYTES_MAX,
    WAIT_MS_MAX,
    Backlog,
    ages_of,
    is_upload_due,
    objects_to_merge,
    still_mergeable,
)
from klamm.cluster.topic_config import TopicConfig
from klamm.proto.bucket_pb2 import RemoteBlock, RemoteObject
from klamm.proto.identifiers import Offset


def tiered(settings: str) -> TopicConfig:
    pairs = (each.partition("=") for each in settings.split())
    return TopicConfig.resolve({"remote.storage.enable": "true", **{name: value for name, _, value in pairs}})


@pytest.mark.parametrize(
    ("settings", "backlog", "is_due"),
    [
        ("", Backlog(OBJECT_BYTES - 1, WAIT_MS_MAX - 1, False), False),
        ("", Backlog(OBJECT_BYTES, 0, False), True),
        ("", Backlog(1, WAIT_MS_MAX, False), True),
        ("", Backlog(1, 0, True), True),
        ("segment.ms=1000", Backlog(1, 1000, False), True),
        ("local.retention.ms=1000", Backlog(1, 1000, False), True),
        ("remote.storage.enable=false segment.ms=1000", Backlog(1, 1000, False), False),
        ("remote.copy.lag.ms=5000", Backlog(OBJECT_BYTES, 4999, True), False),
        ("remote.copy.lag.ms=5000", Backlog(1, 5000, True), True),
        ("remote.copy.lag.ms=5000 remote.copy.lag.bytes=10", Backlog(10, 0, True), True),
        ("remote.copy.lag.ms=5000 local.retention.bytes=10", Backlog(10, 0, True), True),
        ("remote.copy.lag.ms=-1 local.retention.ms=70", Backlog(1, 69, True), False),
        ("remote.copy.lag.ms=-1 retention.ms=-1", Backlog(1, 0, True), True),
    ],
)
def test_is_upload_due(settings: str, backlog: Backlog, is_due: bool) -> None:
    assert is_upload_due(tiered(settings), backlog) == is_due


@pytest.mark.parametrize(
    ("settings", "now_ms", "start"),
    [
        ("retention.bytes=201", 0, 0),
        ("retention.bytes=200", 0, 10),
        ("retention.bytes=100", 0, 20),
        ("retention.ms=5", 25, 10),
        ("retention.ms=5", 99, 30),
        ("retention.ms=5", None, 0),
        ("retention.ms=5 cleanup.policy=", 99, 0),
        ("local.retention.ms=5", 99, 0),
    ],
)
def test_retention_covers_the_objects_and_then_the_disk(settings: str, now_ms: int | None, start: int) -> None:
    blocks = [RemoteBlock(end_offset=end, records_bytes=100, max_timestamp=end) for end in (10, 20)]
    objects, on_disk = [RemoteObject(blocks=[each]) for each in blocks], [SegmentAge(Offset(30), 100, 30, 0)]
    ages, limits = [*ages_of(objects), *on_disk], Limits.of_partition(tiered(settings))
    assert new_start(ages, limits, Holds(30, 30), start_offset=0, now_ms=now_ms).offset == start


def one_record(offset: int, size_bytes: int, created_ms: int = 0, leader_epoch: int = 0) -> RemoteObject:
    block = RemoteBlock(end_offset=offset + 1, records_bytes=size_bytes, leader_epoch=leader_epoch)
    return RemoteObject(base_offset=offset, blocks=[block], created_ms=created_ms)


def upload(settings: str, sizes: list[int], interval_ms: int) -> tuple[list[RemoteObject], Counter[int]]:
    """Uploads one record of each size. Returns the listed objects, and how often each offset was uploaded again."""
    config = tiered(settings)
    objects: list[RemoteObject] = []
    repeats: Counter[int] = Counter()
    for offset, size_bytes in enumerate(sizes):
        new = one_record(offset, size_bytes, offset * interval_ms)
        for replaced in reversed(objects_to_merge(config, objects, new, from_offset=0)):
            assert objects.pop() is replaced
            repeats.update(range(replaced.base_offset, end_of(replaced)))
            new.base_offset = replaced.base_offset
            new.blocks[0].records_bytes += records_bytes_of(replaced)
        objects.append(new)
    return objects, repeats


@pytest.mark.rules("B15")
@pytest.mark.parametrize(
    "sizes",
    [[61] * 2_200, list(range(600, 100, -1)), Random(0).choices((70, 200, 3_000), k=500)],
    ids=["smallest batches", "shrinking", "mixed"],
)
def test_small_uploads_leave_few_objects_and_are_seldom_repeated(sizes: list[int]) -> None:
    objects, repeats = upload("retention.ms=-1", sizes, interval_ms=0)
    assert len(objects) <= len(sizes) / 20
    assert max(repeats.values()) <= 11
    assert max(map(records_bytes_of, objects)) <= MERGED_BYTES_MAX


@pytest.mark.rules("B15")
def test_large_uploads_are_never_repeated() -> None:
    _, repeats = upload("retention.ms=-1", [MERGED_BYTES_MAX // 2 + 1, OBJECT_BYTES] * 5 + [70_000] * 5, interval_ms=0)
    assert not repeats


@pytest.mark.rules("B15")
@pytest.mark.parametrize(
    ("settings", "interval_ms", "most_records"),
    [
        ("retention.ms=-1", MERGE_PERIOD_MS_MAX // 16, 16),
        ("retention.ms=80", 1, 8),
        ("retention.ms=0", 1, 1),
        ("retention.ms=80 cleanup.policy=", 1, 64),
        ("retention.bytes=4000", 0, 4),
        ("segment.bytes=1600", 0, 16),
    ],
)
def test_a_merged_object_holds_little_of_what_is_retained(settings: str, interval_ms: int, most_records: int) -> None:
    objects, _ = upload(settings, [100] * 64, interval_ms)
    assert {end_of(entry) - entry.base_offset for entry in objects} == {most_records}


@pytest.mark.rules("B12", "B15")
def test_a_merged_object_has_no_more_blocks_than_any_other() -> None:
    *objects, new = (one_record(offset, 100, leader_epoch=offset) for offset in range(40))
    assert objects_to_merge(tiered(""), objects, new, from_offset=0) == objects[-(BLOCKS_MAX - 1) :]


@pytest.mark.rules("B15")
@pytest.mark.parametrize("interval_ms", [0, 3_600_000, 86_400_000])
def test_no_later_upload_replaces_more_than_what_was_still_mergeable(interval_ms: int) -> None:
    sizes = Random(0).choices((70, 200, 3_000, 70_000), weights=(20, 20, 5, 1), k=150)
    last_objects, _ = upload("retention.ms=-1", sizes, interval_ms)
    for count in range(1, len(sizes), 7):
        objects, _ = upload("retention.ms=-1", sizes[:count], interval_ms)
        mergeable = still_mergeable(objects)
        assert all(entry in mergeable or entry in last_objects for entry in objects)
        assert sum(map(records_bytes_of, mergeable)) <= MERGED_BYTES_MAX
