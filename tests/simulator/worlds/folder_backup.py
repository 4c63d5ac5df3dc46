"""Backs up a topic of a simulated cluster to a folder and restores it, for scripted tests."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from pathlib import Path
from typing import Any

import pytest
from klamm.client import AsyncAdmin, AsyncConsumer, AsyncProducer, NewTopic
from klamm.client import TopicPartition as Partition
from klamm.operations.archive.archive import Archive
from klamm.operations.archive.backup import back_up
from klamm.operations.archive.manifest import Manifest
from klamm.operations.archive.restore import restore
from simulator.lone_client import simulate_client

ORDERS = Partition("orders", 0)
APPEND_COPY = AsyncAdmin.append_copy


class Operator:
    """Works with the topic `orders`, which has one partition."""

    def __init__(self, settings: dict[str, Any], admin: AsyncAdmin, folder: Path) -> None:
        self.settings, self.admin, self.folder = settings, admin, folder

    async def write(self, numbers: Iterable[int], transaction: str | None = None) -> None:
        async with AsyncProducer(**self.settings, transactional_id=transaction) as producer:
            if transaction:
                await producer.begin_transaction()
            for number in numbers:
                await producer.send_and_wait("orders", b"%03d" % number * 30, b"%d" % number, [("n", b"1")])
            if transaction:
                await (producer.commit_transaction() if transaction == "commit" else producer.abort_transaction())
                await asyncio.sleep(1)  # for the marker, in simulated time

    async def log(self) -> tuple[int, int, list[tuple[Any, ...]]]:
        """The start, the end, and the committed records."""
        async with AsyncConsumer(**self.settings, isolation_level="read_committed") as consumer:
            start, end = await consumer.beginning_offsets([ORDERS]), await consumer.end_offsets([ORDERS])
            consumer.assign([ORDERS])
            consumer.seek(ORDERS, start[ORDERS])
            found = []
            while await consumer.position(ORDERS) < end[ORDERS]:
                found += (await consumer.poll(100)).get(ORDERS, [])
        return start[ORDERS], end[ORDERS], [(r.offset, r.timestamp, r.key, r.value, r.headers) for r in found]

    async def back_up_and_delete(self) -> tuple[int, int, list[tuple[Any, ...]]]:
        await back_up(self.folder, **self.settings)
        log = await self.log()
        await self.admin.delete_topics(["orders"])
        return log

    async def restore(self) -> int:
        return (await restore(self.folder, **self.settings)).records

    async def restore_a_part(self) -> None:
        async def append(admin: AsyncAdmin, *arguments: Any, **more: Any) -> int:
            if arguments[2] > 0:
                raise InterruptedError
            return await APPEND_COPY(admin, *arguments, **more)

        with pytest.MonkeyPatch.context() as patch, pytest.raises(InterruptedError):
            patch.setattr(AsyncAdmin, "append_copy", append)
            await self.restore()


def run(folder: Path, test: Callable[[Operator], Awaitable[None]], brokers: int = 1) -> None:
    """Runs a test in a cluster with the topics `orders` and `invoices`."""

    async def client(settings: dict[str, Any], _: object) -> None:
        async with AsyncAdmin(**settings) as admin:
            await admin.create_topics([NewTopic("orders", 1, brokers), NewTopic("invoices", 3, brokers)])
            await test(Operator(settings, admin, folder))

    simulate_client(client, brokers)


def manifest_in(folder: Path) -> Manifest:
    manifest = Archive(folder).read()
    assert manifest is not None
    return manifest
