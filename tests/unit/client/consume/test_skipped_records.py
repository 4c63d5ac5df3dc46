"""A new group says how many records it skips, unless the program has chosen where to start."""

from __future__ import annotations

import asyncio
import re
from typing import Any

import pytest
from harness.fake_broker import FakeCluster
from harness.fake_orders import fill
from klamm.client import AsyncConsumer, TopicPartition

pytestmark = pytest.mark.job("slow")

PARTITIONS = [TopicPartition("orders", number) for number in range(2)]


async def join(consumer: AsyncConsumer, *, is_manual: bool) -> None:
    """Returns when the consumer has its positions, and has counted what it skips."""
    if is_manual:
        consumer.assign(PARTITIONS)
    else:
        consumer.subscribe(["orders"])
    while not consumer.assignment():
        await consumer.poll(10)
    for partition in PARTITIONS:
        await consumer.position(partition)
    if counting := consumer._core._start_offsets._skipped._counting:
        await counting


@pytest.mark.parametrize("is_manual", [False, True])
@pytest.mark.parametrize(
    ("arguments", "log_start_offset", "expected"),
    [
        ({"group_id": "new"}, 0, ["100"]),
        ({"group_id": "new"}, 20, ["60"]),
        ({"group_id": "new"}, 50, []),
        ({"group_id": "new", "auto_offset_reset": "latest"}, 0, []),
        ({"group_id": "old"}, 0, []),
        ({}, 0, []),
    ],
)
def test_one_warning_has_the_number_of_skipped_records(
    arguments: dict[str, Any],
    log_start_offset: int,
    expected: list[str],
    is_manual: bool,
    caplog: pytest.LogCaptureFixture,
) -> None:
    async def main() -> None:
        async with asyncio.timeout(30), FakeCluster() as cluster:
            cluster.create_topic("orders", len(PARTITIONS))
            for partition in PARTITIONS:
                fill(cluster, partition.partition, 50)
                cluster.partition(*partition).log_start_offset = log_start_offset
                cluster.groups.store({("old", *partition): (50, -1, "")})
            servers = cluster.bootstrap_servers
            async with AsyncConsumer(bootstrap_servers=servers, enable_auto_commit=False, **arguments) as consumer:
                for _ in range(2):
                    await join(consumer, is_manual=is_manual)
                    await consumer.unsubscribe()

    asyncio.run(main())
    assert re.findall(r"group_skips_records .* records=(\d+)", caplog.text) == expected
