"""Loads the topic of a view and follows it, in one task.

loading     it fills new contents, while readers still see the former ones
following   the new contents have all that the topic had when the load began, and readers see each change
            keys go when the start of their log passes their records
            -> loading, if records or tombstones were missed
ended       it was closed, or has met an error that does not pass, and every access raises
"""

import asyncio
import inspect
import logging
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import Any, Final

from ...proto.errors import (
    BadRecordError,
    CorruptRecordError,
    IllegalStateError,
    KafkaError,
    KafkaTimeoutError,
    OffsetOutOfRangeError,
    WakeupError,
)
from ...transport.cancellation import end_tasks
from ..serialization.deserializer import RecordDeserializer
from ..threads import in_thread
from .contents import DELETED, Change, Contents, Update
from .decoding import changes_of
from .source import Offsets, Source

logger = logging.getLogger(__name__)

type OnChange = Callable[[Any, Any], object]

_IDLE_POLL_MS: Final = 1000
_AWAITED_POLL_MS: Final = 50
"""A poll that only passes markers returns nothing, and so waits for all of its time."""
_OUTAGE_PAUSE_S: Final = 0.5


class Follower:
    """Runs on one event loop. Any thread can read `contents`, `error` and `age_seconds`."""

    def __init__(
        self, source: Source, deserializer: RecordDeserializer | None, on_change: OnChange | None, *, may_block: bool
    ) -> None:
        """With `may_block`, the program's functions are called in a thread, and not on the event loop."""
        self.contents = Contents()
        self.error: Exception | None = None
        """What each access raises."""
        self._source = source
        self._deserializer = deserializer
        self._on_change = on_change
        self._may_block = may_block
        self._applied: Offsets | None = None  # how far `contents` reaches; None during a load
        self._dropped_below: Offsets = {}  # `contents` has no record from before these offsets
        self._loads = 0  # how many are complete
        self._current_at_ms = 0
        self._next_current: tuple[Offsets, int] | None = None  # ends that were seen, and when
        self._progress = asyncio.Event()
        self._waiting = 0
        self._task: asyncio.Task[None] | None = None

    def age_seconds(self) -> float:
        """Returns how long ago the topic had no record that the contents lack."""
        return max(0, self._source.wall_ms() - self._current_at_ms) / 1000

    async def start(self) -> None:
        """Returns when the first load is complete. Unlike later ones, that does not wait for ever."""
        try:
            await self._source.start()
            while not await self._load():
                pass
        except BaseException:
            await self.close()
            raise
        self._task = asyncio.create_task(self._run(), name="klamm-view")
        self._task.add_done_callback(self._on_task_done)

    async def close(self) -> None:
        """Stops following, and disconnects."""
        self._end(IllegalStateError("the view is closed"))
        if self._task is not asyncio.current_task():
            await end_tasks(self._task)
        await self._source.close()

    async def refresh(self, timeout_ms: float | None) -> None:
        """Waits until the contents have all that the topic has now, and nothing that it has lost."""
        timeout_ms = self._source.timeout_ms if timeout_ms is None else timeout_ms
        self._waiting += 1
        try:
            async with asyncio.timeout(timeout_ms / 1000):
                while not await self._catch_up():
                    pass
        except KafkaError as error:
            raise self.error or error from None
        except TimeoutError:
            raise KafkaTimeoutError(
                f"the view of {self._source.topic!r} is not current after {timeout_ms:g} ms. An open transaction may "
                "hold records back (`klamm transactions list`), or the cluster has a problem (`klamm status`)"
            ) from None
        finally:
            self._waiting -= 1

    async def _catch_up(self) -> bool:
        """Returns False if it must be tried again, as after a load: the ends may then be those of another log."""
        source = self._source
        loads = self._loads
        applied = self._applied or {}
        try:
            partitions = await source.current_partitions()
            starts = await source.beginning_offsets(partitions)
            ends = await source.end_offsets(partitions, isolation_level="read_uncommitted")
        except KafkaError as error:
            if not error.retriable:
                raise
            await asyncio.sleep(_OUTAGE_PAUSE_S)
            return False
        if not _covers(ends, applied):  # the log has lost records, and the view will soon notice that
            await asyncio.sleep(_OUTAGE_PAUSE_S)
            return False
        source.wakeup()
        while self.error is None and self._loads == loads:
            has_all = self._applied is not None and _covers(self._applied, ends)
            if has_all and source.is_same_topic and _covers(self._dropped_below, starts):
                return True
            await self._progress.wait()
        if self.error is not None:
            raise self.error
        return False

    async def _run(self) -> None:
        try:
            while self.error is None:
                await self._despite_outages(self._load if self._applied is None else self._follow)
        except Exception as error:  # the outermost frame of the task
            if self.error is None:
                logger.exception("view_failed topic=%s", self._source.topic)
            self._end(error)
            await self._source.close()

    def _on_task_done(self, _: object) -> None:
        """A cancellation or a callback's SystemExit also ends the task, which must not leave the values frozen."""
        self._end(IllegalStateError("the view no longer follows its topic: its task or its event loop has ended"))

    def _end(self, error: Exception) -> None:
        self.error = self.error or error
        self._note_progress()

    def _note_progress(self) -> None:
        self._progress.set()
        self._progress.clear()

    async def _despite_outages[Result](self, work: Callable[[], Awaitable[Result]]) -> Result:
        while True:
            try:
                return await work()
            except KafkaError as error:
                # A consumer meets a damaged batch again until an operator acts.
                if not error.retriable or isinstance(error, CorruptRecordError) or self._task is None:
                    raise
                logger.warning("view_interrupted topic=%s error=%s", self._source.topic, error)
            await asyncio.sleep(_OUTAGE_PAUSE_S)

    async def _next_changes(self, timeout_ms: float) -> Iterable[Update] | None:
        """Returns None if the topic must be loaded again."""
        records = []
        try:
            with suppress(WakeupError):
                records = await self._source.read(timeout_ms)
        except OffsetOutOfRangeError as error:
            logger.warning("view_loads_again topic=%s reason=%s", self._source.topic, error)
            return None
        return await self._despite_outages(partial(changes_of, records, self._deserializer, may_block=self._may_block))

    async def _load(self) -> bool:
        """Returns False if it has missed records."""
        source = self._source
        began_ms = progress_ms = source.wall_ms()
        ends = await source.restart()
        high_watermarks = await source.end_offsets(ends, isolation_level="read_uncommitted")
        loaded = Contents()
        while not _covers(source.offsets, ends):
            before = dict(source.offsets)
            if (changes := await self._next_changes(_AWAITED_POLL_MS)) is None:
                return False
            loaded.apply(changes)
            if source.offsets != before or source.is_receiving:
                progress_ms = source.wall_ms()
            elif self._task is None and source.wall_ms() - progress_ms > source.timeout_ms:
                raise KafkaTimeoutError(f"the brokers have sent nothing of {source.topic!r} for {source.timeout_ms} ms")
        self._drop_deleted(loaded)
        if self._task is None:
            self._current_at_ms = await self._first_current_ms(high_watermarks, began_ms)
        former, self.contents = self.contents, loaded
        self._loads += 1
        self._next_current = high_watermarks, began_ms
        self._note_time(source.offsets)
        if self._task is not None and self._on_change is not None:
            await self._announce(loaded.changes_since(former), self._on_change)
        self._applied = dict(source.offsets)
        self._dropped_below = source.starts
        self._note_progress()
        return True

    async def _first_current_ms(self, high_watermarks: Offsets, began_ms: int) -> int:
        """Behind an open transaction, a new view is as old as one that has been running."""
        source = self._source
        behind = [partition for partition, end in high_watermarks.items() if source.offsets[partition] < end]
        stable = await source.end_offsets(behind) if behind else {}
        held = [partition for partition in behind if stable[partition] <= source.offsets[partition]]
        return min([began_ms, *filter(None, await asyncio.gather(*map(source.first_unread_ms, held)))])

    def _drop_deleted(self, contents: Contents) -> list[Change]:
        return contents.drop_below({partition.partition: start for partition, start in self._source.starts.items()})

    async def _follow(self) -> None:
        changes = await self._next_changes(_AWAITED_POLL_MS if self._waiting else _IDLE_POLL_MS)
        if changes is None:
            self._applied = None
            return
        updates = list(changes)
        self.contents.apply(updates)
        dropped = self._drop_deleted(self.contents)
        if self._on_change is not None and (updates or dropped):
            await self._announce([*(update[:2] for update in updates), *dropped], self._on_change)
        self._applied = dict(self._source.offsets)
        self._dropped_below = self._source.starts
        self._note_time(self._applied)
        self._note_progress()

    def _note_time(self, applied: Offsets) -> None:
        """On a busy topic, the newest ends are always ahead, so earlier ones are kept until they are reached."""
        newest = self._source.last_known_ends()
        for known in filter(None, (self._next_current, newest)):
            if not _covers(applied, known[0]):
                self._next_current = known
                return
            self._current_at_ms = max(self._current_at_ms, known[1])
        self._next_current = None

    async def _announce(self, changes: list[Change], on_change: OnChange) -> None:
        calls = [
            partial(on_change, key, None if value is DELETED else value)
            for key, value in changes
            if type(value) is not BadRecordError
        ]
        if self._may_block:
            await in_thread(lambda: list(map(self._call, calls)))
            return
        for call in calls:
            if inspect.isawaitable(result := self._call(call)):
                try:
                    await result
                except Exception:  # a callback can raise anything, and must not freeze the values
                    logger.exception("view_callback_failed topic=%s", self._source.topic)

    def _call(self, call: Callable[[], object]) -> object:
        try:
            return call() if self.error is None else None
        except Exception:
            logger.exception("view_callback_failed topic=%s", self._source.topic)
            return None


def _covers(offsets: Offsets, ends: Offsets) -> bool:
    return all(offsets.get(partition, 0) >= end for partition, end in ends.items())
