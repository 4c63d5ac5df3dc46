"""AsyncConsumer, the consumer for asyncio."""

from __future__ import annotations

import asyncio
import inspect
import math
import time
from collections.abc import AsyncIterator, Awaitable, Collection, Mapping
from types import TracebackType
from typing import Any, Generic, Self, Unpack

from ..proto.identifiers import TopicPartition
from .arguments import ConsumerArguments
from .consume.config import consumer_config
from .consume.consumer_base import ConsumerBase, checked_times, hold, known, make_core
from .consume.consumer_core import ConsumerCore, Polled, Taken
from .consume.group.consumer_group import ConsumerGroup
from .consume.group.offsets import CommitCallback
from .consume.group.rebalance import OnLoop, Steps
from .consumer_record import K, V
from .network.cluster_client import NEVER_CONNECTED
from .structs import EARLIEST, LATEST, ConsumerRecord, GivenOffsets, OffsetAndMetadata, OffsetAndTimestamp, Partition


class AsyncConsumer(ConsumerBase, Generic[V, K]):
    """A consumer for asyncio. It can be created anywhere, and is started and used on one event loop.

    Example:

        import asyncio
        from klamm.client import AsyncConsumer

        async def main():
            async with AsyncConsumer("orders", auto_offset_reset="earliest") as consumer:
                record = await consumer.getone()
                print(record.key, record.value)

        asyncio.run(main())
    """

    def __init__(self, *topics: str, **arguments: Unpack[ConsumerArguments[V, K]]) -> None:
        """:raises KafkaConfigurationError: names the argument that is not valid"""
        self._config = consumer_config(arguments)
        self._topics = topics
        self._core: ConsumerCore | None = None
        self._ready: asyncio.Event | None = None
        self._loop: asyncio.AbstractEventLoop | None = None

    async def start(self) -> None:
        """Starts the consumer on the running event loop.

        :raises WrongPortError: the bootstrap servers are addresses for Kafka clients
        :raises SaslAuthenticationFailedError: user or password are wrong
        """
        if self._core is None:
            self._ready = asyncio.Event()
            self._loop = asyncio.get_running_loop()
            self._core = await make_core(self._config, self._ready.set)
            try:
                await self._core.begin(self._topics)
            except NEVER_CONNECTED:
                await self.close(autocommit=False, timeout_ms=0)
                raise

    async def poll(self, timeout_ms: float = 0, max_records: int | None = None) -> Polled[V, K]:
        """Like `Consumer.poll`."""
        return await self._take(timeout_ms, max_records, {})

    async def _take(self, timeout_ms: float, max_records: int | None, taken: Taken) -> Polled:
        core = self._of_core()
        self._check_assigned(core)
        records_max = self._records_max(max_records)
        group = core.group
        self._poll_begins()
        try:
            if group is None:
                polled = await self._poll(core, None, timeout_ms, records_max, taken)
            else:
                group.poll_begins()
                try:
                    polled = await self._poll(core, group, timeout_ms, records_max, taken)
                finally:
                    group.poll_ends()
            self._poll_ends(polled)
            return polled
        except BaseException:
            core.take_back(taken)
            self._poll_ends({})
            raise

    async def _poll(
        self, core: ConsumerCore, group: ConsumerGroup | None, timeout_ms: float, records_max: int, taken: Taken
    ) -> Polled:
        assert self._ready is not None
        deadline = time.monotonic() + timeout_ms / 1000
        while True:
            self._ready.clear()
            self._check_wakeup(core)
            if group is not None:
                if group.has_work:
                    await self._drive(group.poll_steps())
                if offsets := group.due_auto_commit():
                    group.offsets.auto_commit(offsets)
            polled = core.take(records_max, taken)
            if core.awaits_deserializers and polled:
                polled = await core.deserialized_async(polled, taken)
            remaining = deadline - time.monotonic()
            if polled:
                return polled
            if remaining <= 0:
                await asyncio.sleep(0)  # otherwise, `while True: await consumer.poll()` would block the event loop
                return polled
            if not core.has_data and (group is None or not group.has_work):
                due = None if group is None else group.auto_commit_due_in_s()
                try:
                    async with asyncio.timeout(remaining if due is None else min(remaining, due)):
                        await self._ready.wait()
                except TimeoutError:
                    continue

    def _on_wakeup(self) -> None:
        assert self._ready is not None and self._loop is not None
        self._loop.call_soon_threadsafe(self._ready.set)

    async def _drive(self, steps: Steps) -> None:
        """Like `Consumer._drive`; the result of a user's function is awaited if it is awaitable."""
        response: Any = None
        error: Exception | None = None
        while True:
            try:
                step = steps.send(response) if error is None else steps.throw(error)
            except StopIteration:
                return
            response = error = None
            try:
                response = await step.call() if isinstance(step, OnLoop) else step.function(*step.arguments)
                if not isinstance(step, OnLoop) and inspect.isawaitable(response):
                    response = await response
            except Exception as failure:  # noqa: BLE001  # whose step it is decides, and raises what it does not expect
                error = failure

    async def commit(self, offsets: GivenOffsets | None = None, timeout_ms: float | None = None) -> None:
        """Like `Consumer.commit`."""
        group = self._group("commit")
        await group.offsets.begin(self._to_commit(group, offsets), timeout_ms)
        await self._drive(group.rebalance.completed_commits())

    def commit_async(
        self, offsets: GivenOffsets | None = None, callback: CommitCallback | None = None
    ) -> asyncio.Task[None]:
        """Like `Consumer.commit_async`."""
        group = self._group("commit_async")
        return group.offsets.begin(self._to_commit(group, offsets), callback=group.commit_callback(callback))

    async def committed(
        self, partition: Partition, metadata: bool = False, timeout_ms: float | None = None
    ) -> int | OffsetAndMetadata | None:
        """Like `Consumer.committed`."""
        group = self._group("committed")
        found = await group.committed(TopicPartition(*partition), timeout_ms)
        return found if found is None or metadata else found.offset

    def unsubscribe(self) -> Awaitable[None]:
        """Like `Consumer.unsubscribe`; in a group, await it. Without one, it is done at once."""
        core = self._of_core()
        if core.group is not None:
            return asyncio.ensure_future(self._leave(core, core.group))
        core.unsubscribe()
        done: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        done.set_result(None)
        return done

    async def _leave(self, core: ConsumerCore, group: ConsumerGroup) -> None:
        try:
            await self._drive(group.close_steps("the consumer has unsubscribed", autocommit=True))
        finally:
            core.unsubscribe()

    getmany = poll

    async def getone(self) -> ConsumerRecord[V, K]:
        """Waits for the next record and returns it."""
        while True:
            polled = await self.poll(timeout_ms=3_600_000, max_records=1)
            for records in polled.values():
                return records[0]

    async def __aiter__(self) -> AsyncIterator[ConsumerRecord[V, K]]:
        core = self._of_core()
        timeout_ms = self._config.consumer_timeout_ms
        while True:
            taken: Taken = {}
            polled = await self._take(3_600_000 if math.isinf(timeout_ms) else timeout_ms, None, taken)
            if not polled and not math.isinf(timeout_ms):
                return
            try:
                held = hold(core, polled)
            except BaseException:
                core.take_back(taken)
                raise
            for records in held:
                for record in records:
                    yield record
                    if core.ended:  # the consumer was closed inside a loop over it
                        return

    async def position(self, partition: Partition, timeout_ms: float | None = None) -> int:
        """Like `Consumer.position`."""
        return await self._of_core().position(partition, timeout_ms)

    async def beginning_offsets(
        self, partitions: Collection[Partition], timeout_ms: float | None = None
    ) -> dict[TopicPartition, int]:
        """Like `Consumer.beginning_offsets`."""
        wanted = {TopicPartition(*partition): EARLIEST for partition in partitions}
        return known(await self._offsets(wanted, timeout_ms))

    async def end_offsets(
        self, partitions: Collection[Partition], timeout_ms: float | None = None
    ) -> dict[TopicPartition, int]:
        """Like `Consumer.end_offsets`."""
        return known(await self._offsets({TopicPartition(*partition): LATEST for partition in partitions}, timeout_ms))

    async def offsets_for_times(
        self, timestamps: Mapping[Partition, int], timeout_ms: float | None = None
    ) -> dict[TopicPartition, OffsetAndTimestamp | None]:
        """Like `Consumer.offsets_for_times`."""
        return await self._offsets(checked_times(timestamps), timeout_ms)

    async def _offsets(
        self, timestamps: dict[TopicPartition, int], timeout_ms: float | None
    ) -> dict[TopicPartition, OffsetAndTimestamp | None]:
        return await self._of_core().offsets(timestamps, timeout_ms)

    async def partitions_for_topic(self, topic: str) -> set[int] | None:
        """Like `Consumer.partitions_for_topic`."""
        return await self._of_core().partitions_for_topic(topic)

    async def topics(self) -> set[str]:
        """Like `Consumer.topics`."""
        return await self._of_core().topics()

    async def close(self, autocommit: bool = True, timeout_ms: float | None = None) -> None:
        """Like `Consumer.close`."""
        core = self._core
        if core is None or core.closed:
            return
        try:
            if core.group is not None:
                steps = core.group.close_steps("the consumer closes", autocommit=autocommit, timeout_ms=timeout_ms)
                await self._drive(steps)
        finally:
            await core.close()

    stop = close

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> None:
        # Records that the program failed on must be read again. A program that asked for more was done with the
        # previous ones.
        await self.close(autocommit=exc_type is None or not self._in_hands)
