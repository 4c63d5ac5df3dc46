"""The blocks that a broker has downloaded or is downloading, within one limit of memory. Nothing is kept on disk.

A download outlasts the fetch that began it, so a slow bucket still serves the next one. When the memory is used up,
readers take turns: a block that has been here for a second gives way to one that somebody waits for.
"""

from __future__ import annotations

import asyncio
from array import array
from collections import OrderedDict
from collections.abc import Callable
from typing import Final

from ...cluster.clock import Clock
from ...proto.bucket_pb2 import BlockAborts
from ...proto.records.batch import Buffer, batches
from ...transport.cancellation import end_tasks
from .downloading import Downloading
from .objects import Block
from .store import BucketError, Store

BYTES_MAX: Final = 64 << 20
"""A block with one very large batch may exceed it, if it is the only one."""
RETRY_MS: Final = 1_000
"""For this long, readers get the error of a failed download."""
_CHARGE_BYTES_MIN: Final = 256 << 10
"""Each block counts at least this much, which also limits the number of requests under way."""
_DOWNLOADS_MAX: Final = 2_000
_TURN_MS: Final = 1_000
_UNUSED_MS_MAX: Final = 30_000
_LOOK_AGAIN_S: Final = 0.02

OnOutcome = Callable[[Block, BucketError | None], None]


class Batches:
    """A block that has passed its check, with an index of its batches."""

    def __init__(self, block: Block, data: Buffer) -> None:
        """Checks and indexes a downloaded block.

        :raises DamagedObjectError: `data` is not what was written.
        """
        block.check(data)
        self.data: Final = memoryview(data)
        self.aborts: Final = BlockAborts.FromString(bytes(data[block.records_bytes :]))
        self.positions: Final = array("q", [0])  # where each batch begins, and the last one ends
        self.next_offsets: Final = array("q")
        self.timestamps: Final = array("q")
        for position, header in batches(self.data[: block.records_bytes]):
            self.positions.append(position + header.size_bytes)
            self.next_offsets.append(header.next_offset)
            self.timestamps.append(header.newest_timestamp)
        self.is_drained = False  # the last read has reached its end


class _Download:
    task: asyncio.Task[None]

    def __init__(self, block: Block) -> None:
        self.block = block
        self.held_bytes = 0
        self.outcome: Batches | BucketError | None = None
        self.arrived_ms = 0
        self.used_ms = 0


class Downloads:
    """Downloads blocks, and keeps them in memory for a while. One per broker."""

    def __init__(self, store: Store, clock: Clock) -> None:
        self._store = store
        self._clock = clock
        self._downloads: OrderedDict[Block, _Download] = OrderedDict()  # the one that was used last is last
        self._line = asyncio.Lock()  # downloads queue here for memory
        self.held_bytes = 0

    def get(self, block: Block, on_outcome: OnOutcome) -> Batches:
        """Returns the batches of a block, and starts its download if necessary.

        :raises Downloading: it is not here yet.
        :raises BucketError: its download has just failed.
        """
        now_ms = self._clock.monotonic_ms()
        download = self._downloads.get(block)
        if download is not None and isinstance(download.outcome, BucketError):
            if now_ms - download.arrived_ms < RETRY_MS:
                raise download.outcome.with_traceback(None)
            download = None
        if download is None:
            if len(self._downloads) >= _DOWNLOADS_MAX:
                raise BucketError("too many reads wait for the bucket")
            download = self._begin(_Download(block), on_outcome)
        download.used_ms = now_ms
        self._downloads.move_to_end(block)
        if not isinstance(download.outcome, Batches):
            raise Downloading(download.task)
        return download.outcome

    def read_ahead(self, block: Block, on_outcome: OnOutcome) -> bool:
        """Begins a download that nobody waits for yet. Returns False if that would take memory from somebody."""
        if block not in self._downloads:
            download = _Download(block)
            if self._line.locked() or not self._take_memory(download, is_awaited=False):
                return False
            self._begin(download, on_outcome)
        return True

    def forget_unused(self, *, at_once: bool = False) -> None:
        """Frees the downloads that nobody has used lately. Call it every second or so."""
        now_ms = self._clock.monotonic_ms()
        for download in tuple(self._downloads.values()):
            kept_ms = _UNUSED_MS_MAX if isinstance(download.outcome, Batches) else RETRY_MS
            unused_ms = now_ms - max(download.arrived_ms, download.used_ms)
            if download.outcome is not None and (at_once or unused_ms > kept_ms):
                self._forget(download)

    async def close(self) -> None:
        await end_tasks(*(download.task for download in self._downloads.values()))

    def _begin(self, download: _Download, on_outcome: OnOutcome) -> _Download:
        self._downloads[download.block] = download
        download.task = asyncio.create_task(self._download(download, on_outcome), name="download")
        return download

    async def _download(self, download: _Download, on_outcome: OnOutcome) -> None:
        block = download.block
        if not download.held_bytes:
            async with self._line:
                while not self._take_memory(download, is_awaited=True):  # noqa: ASYNC110 - turns end by the clock
                    await asyncio.sleep(_LOOK_AGAIN_S)
        try:
            data = await self._store.get(block.key, block.position, block.position + block.size_bytes)
            download.outcome = await asyncio.to_thread(Batches, block, data)
        except BucketError as error:
            download.outcome = error
            self.held_bytes -= download.held_bytes
            download.held_bytes = 0
        download.arrived_ms = self._clock.monotonic_ms()
        on_outcome(block, download.outcome if isinstance(download.outcome, BucketError) else None)

    def _take_memory(self, download: _Download, *, is_awaited: bool) -> bool:
        """Reserves memory for a download. Returns False if there is not enough."""
        size_bytes = max(download.block.size_bytes, _CHARGE_BYTES_MIN)
        if self.held_bytes + size_bytes > BYTES_MAX // 2:
            self._make_room(size_bytes, is_awaited=is_awaited)
        if self.held_bytes + size_bytes > BYTES_MAX and (self.held_bytes or not is_awaited):
            return False
        self.held_bytes += size_bytes
        download.held_bytes = size_bytes
        return True

    def _make_room(self, size_bytes: int, *, is_awaited: bool) -> None:
        """Forgets blocks that must give way to a new one, beginning with the least recently used."""
        now_ms = self._clock.monotonic_ms()
        drained = []
        overdue = []
        for download in self._downloads.values():
            if not isinstance(download.outcome, Batches):
                continue
            if download.outcome.is_drained:
                drained.append(download)
            elif is_awaited and now_ms - download.arrived_ms >= _TURN_MS:
                overdue.append(download)

        # Blocks that were read to their end give way at half the limit, so that one reader does not use all of it.
        for download in drained:
            if self.held_bytes + size_bytes > BYTES_MAX // 2:
                self._forget(download)
        for download in overdue:
            if self.held_bytes + size_bytes > BYTES_MAX:
                self._forget(download)

    def _forget(self, download: _Download) -> None:
        del self._downloads[download.block]
        self.held_bytes -= download.held_bytes
