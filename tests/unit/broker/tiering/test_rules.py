"""When records are uploaded, and what retention keeps of a tiered partition."""

from __future__ import annotations

import pytest
from klamm.broker.bucket.objects import OBJECT_BYTES
from klamm.broker.log.retention import SegmentAge
from klamm.broker.tiering.rules import WAIT_MS_MAX, Backlog, is_upload_due, retained_from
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
    assert retained_from(tiered(settings), objects, on_disk, now_ms=now_ms, high_watermark=Offset(30)) == start
