"""The blocks that a broker has downloaded or is downloading, within one limit of memory. Nothing is kept on disk.

A download outlasts the fetch that began it, so a slow bucket still serves the next one. When the memory is used up,
readers take turns: a block that has been here for a second gives way to one that somebody waits for.

A block counts against the quota and the share of the client that has caused its download. Others read it for free.
"""

import asyncio
from array import array
from collections import OrderedDict
from collections.abc import Callable
from typing import Final
from weakref import WeakValueDictionary

from ...base.background import report_failure, start_task
from ...base.budget import Budget
from ...base.clock import Clock
from ...node.process.memory_scale import MEMORY_SCALE
from ...proto.bucket_pb2 import BlockAborts
from ...proto.records.batch import Buffer, batches
from ...transport.cancellation import end_tasks
from ..security.client_quotas import LOOK_MS, ClientQuotas
from .downloading import Downloading, Requester
from .objects import Block
from .store import BucketError, Store

BYTES_MAX: Final = 64 << 20
"""A block with one very large batch may exceed it, if it is the only one."""
_BYTES_MIN: Final = 16 << 20
"""Enough for a reader to download the next block while it reads one."""
RETRY_MS: Final = 1_000
"""For this long, readers get the error of a failed download."""
_CHARGE_BYTES_MIN: Final = 256 << 10
"""Each block counts at least this much, which also limits the number of requests under way."""
_SHARE_FACTOR: Final = 3
"""A lone user gets three quarters, because it needs many requests under way to read a slow bucket quickly."""
_WAITS_MAX: Final = 2_000
_TURN_MS: Final = 1_000
_UNUSED_MS_MAX: Final = 30_000
_LOOK_AGAIN_S: Final = 0.02

type OnOutcome = Callable[[Block, BucketError | None], None]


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

    def __init__(self, block: Block, requester: Requester, on_outcome: OnOutcome) -> None:
        self.block = block
        self.requester = requester
        self.on_outcome = on_outcome
        self.outcome: Batches | BucketError | None = None
        self.arrived_ms = 0
        self.used_ms = 0


class Downloads:
    """Downloads blocks, and keeps them in memory for a while. One per broker."""

    def __init__(self, store: Store, clock: Clock, quotas: ClientQuotas) -> None:
        self._store = store
        self._clock = clock
        self._quotas = quotas
        bytes_max = MEMORY_SCALE.of(BYTES_MAX, at_least=_BYTES_MIN)
        self.memory: Final = Budget[_Download]("downloads", bytes_max, factor=_SHARE_FACTOR)
        self._downloads: OrderedDict[Block, _Download] = OrderedDict()  # the one that was used last is last
        # Clients do not share a download before it begins, or one would wait for the quota of another.
        self._waiting: dict[tuple[Requester, Block], _Download] = {}
        self._waiting_places = Budget[_Download]("downloads", _WAITS_MAX, factor=_SHARE_FACTOR)
        self._quota_lines = WeakValueDictionary[Requester, asyncio.Lock]()
        self._memory_lines = WeakValueDictionary[str, asyncio.Lock]()  # by owner
        self._right_of_way = asyncio.Lock()  # held for a user who waits for memory and has none

    def get(self, block: Block, requester: Requester, on_outcome: OnOutcome) -> Batches:
        """Returns the batches of a block, and starts its download if necessary.

        :raises Downloading: it is not here yet.
        :raises BucketError: its download has just failed, or too many of this user's downloads wait.
        """
        now_ms = self._clock.monotonic_ms()
        download = self._downloads.get(block)
        if download is not None and isinstance(download.outcome, BucketError):
            if now_ms - download.arrived_ms < RETRY_MS:
                raise download.outcome.with_traceback(None)
            self._forget(download)
        if self.begin_if_free(block, requester, on_outcome):
            download = self._downloads[block]
            self._downloads.move_to_end(block)
        else:
            download = self._waiting.get((requester, block)) or self._line_up(_Download(block, requester, on_outcome))
        download.used_ms = now_ms
        if not isinstance(download.outcome, Batches):
            raise Downloading(download.task)
        return download.outcome

    def begin_if_free(self, block: Block, requester: Requester, on_outcome: OnOutcome) -> bool:
        """Begins a download unless it has begun. Returns False if it would have to wait, or take somebody's memory."""
        if block in self._downloads:
            return True
        if self._waiting_places.held_by(requester.owner) or self._right_of_way.locked():
            return False
        download = _Download(block, requester, on_outcome)
        if self._quota_wait_ms(requester) or not self._take_memory(download, is_awaited=False):
            return False
        self._charge(download)
        download.task = start_task(self._download(download), name="download")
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
        await end_tasks(*(download.task for download in (*self._downloads.values(), *self._waiting.values())))

    async def _download(self, download: _Download) -> None:
        block = download.block
        try:
            data = await self._store.get(block.key, block.position, block.position + block.size_bytes)
            download.outcome = await asyncio.to_thread(Batches, block, data)
        except BucketError as error:
            download.outcome = error
            self.memory.release(download)
        except Exception as error:  # noqa: BLE001 - without an outcome, the block's readers would wait forever
            report_failure(error, name="download")
            download.outcome = BucketError("the download has met an unexpected error")
            self.memory.release(download)
        download.arrived_ms = self._clock.monotonic_ms()
        download.on_outcome(block, download.outcome if isinstance(download.outcome, BucketError) else None)

    # --- waiting ---------------------------------------------------------------------------------------------

    def _line_up(self, download: _Download) -> _Download:
        if not self._waiting_places.take(download, download.requester.owner, 1):
            raise BucketError("too many reads of this user wait for the bucket")
        self._waiting[download.requester, download.block] = download
        download.task = start_task(self._download_in_turn(download), name="download")
        return download

    async def _download_in_turn(self, download: _Download) -> None:
        try:
            has_turn = await self._wait_for_quota(download) and await self._wait_for_memory(download)
        finally:
            del self._waiting[download.requester, download.block]
            self._waiting_places.release(download)
        if has_turn:
            await self._download(download)

    def _is_needed(self, download: _Download) -> bool:
        """Returns False if the block has been requested for somebody else, or its client has stopped asking."""
        unused_ms = self._clock.monotonic_ms() - download.used_ms
        return download.block not in self._downloads and unused_ms <= _UNUSED_MS_MAX

    async def _wait_for_quota(self, download: _Download) -> bool:
        """Charges the download as soon as the quota allows. Returns False if it is no longer needed."""
        line = self._quota_lines.setdefault(download.requester, asyncio.Lock())
        async with line:
            while self._is_needed(download):
                wait_ms = self._quota_wait_ms(download.requester)
                if not wait_ms:
                    self._charge(download)
                    return True
                await asyncio.sleep(min(wait_ms, LOOK_MS) / 1000)
        return False

    async def _wait_for_memory(self, download: _Download) -> bool:
        """Reserves memory as soon as there is some. Returns False if the download is no longer needed."""
        owner = download.requester.owner
        if self.memory.available(owner) < download.block.size_bytes:
            self.memory.report("paused", owner)
        line = self._memory_lines.setdefault(owner, asyncio.Lock())
        async with line:
            while self._is_needed(download):
                async with self._right_of_way:
                    while self._is_needed(download):
                        if self._take_memory(download, is_awaited=True):
                            return True
                        if self.memory.held_by(owner):
                            break  # others must not wait for a user who has used up its share
                        await asyncio.sleep(_LOOK_AGAIN_S)
                await asyncio.sleep(_LOOK_AGAIN_S)
        return False

    # --- quotas and memory -----------------------------------------------------------------------------------

    def _quota_wait_ms(self, requester: Requester) -> int:
        return self._quotas.download_wait_ms(requester.user, requester.client_id) if requester.user else 0

    def _charge(self, download: _Download) -> None:
        requester = download.requester
        if requester.user:
            self._quotas.count_download(requester.user, requester.client_id, download.block.size_bytes)

    def _take_memory(self, download: _Download, *, is_awaited: bool) -> bool:
        """Reserves memory for a download, which all readers share from then on. Returns False if none is free."""
        owner = download.requester.owner
        size_bytes = max(download.block.size_bytes, _CHARGE_BYTES_MIN)
        if self.memory.total + size_bytes > self.memory.limit // 2:
            self._make_room(owner, size_bytes, is_awaited=is_awaited)
        if not self.memory.admits(owner, size_bytes) and (self.memory.total or not is_awaited):
            return False
        self.memory.set(download, owner, size_bytes)
        self._downloads[download.block] = download
        return True

    def _make_room(self, owner: str, size_bytes: int, *, is_awaited: bool) -> None:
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
            if self.memory.total + size_bytes > self.memory.limit // 2:
                self._forget(download)
        for download in overdue:
            has_as_much = self.memory.held_by(download.requester.owner) >= self.memory.held_by(owner)
            if has_as_much and not self.memory.admits(owner, size_bytes):
                self._forget(download)

    def _forget(self, download: _Download) -> None:
        del self._downloads[download.block]
        self.memory.release(download)
