"""The topic `orders` in a fake cluster, where most tests of the SDK begin."""

from collections.abc import Iterator
from contextlib import contextmanager

from harness.fake_broker import FakeCluster
from klamm.client import ConsumerRecord
from klamm.client.network.loop_thread import loop_thread
from klamm.proto.errors import ErrorCode
from klamm.proto.records.codec import build_batch, compression_number, new_builder


@contextmanager
def cluster_with_orders(partitions: int) -> Iterator[FakeCluster]:
    """Runs a fake cluster on the SDK's background loop, so that a test can use blocking clients."""

    async def start() -> FakeCluster:
        cluster = await FakeCluster().start()
        cluster.create_topic("orders", partitions)
        return cluster

    cluster = loop_thread().run(start())
    try:
        yield cluster
    finally:
        loop_thread().run(cluster.stop())


def fill(
    cluster: FakeCluster,
    partition: int,
    count: int,
    *,
    topic: str = "orders",
    batch: int = 10,
    compression: str | None = None,
) -> None:
    """Appends records whose values are their offsets, in batches of `batch` records."""
    target = cluster.partition(topic, partition)
    end = target.end_offset + count
    while target.end_offset < end:
        builder = new_builder(1 << 20)
        for number in range(min(batch, end - target.end_offset)):
            offset = target.end_offset + number
            builder.append(number, 1000 + offset, b"k", b"%d" % offset, [("h", b"v")])
        code, _ = target.append(bytes(build_batch(builder, compression_number(compression))), 1 << 20)
        assert code is ErrorCode.NONE


def offsets(records: list[ConsumerRecord]) -> list[int]:
    return [record.offset for record in records]
