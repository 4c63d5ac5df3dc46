"""The list of a broker's periodic checks. Each returns what is wrong now, and need not clear anything.

A few checks are not listed here, because their owner knows when the answer changes: those of the log directories, the
bucket, the queues' retention, the links and the process. Search for `problems.update` to find them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Any, Final

from ...cluster.clock import Clock
from ...cluster.problems import Finding, Problems
from ...cluster.process.memory_limit import node_memory_bytes
from ...transport.background import keep_running
from ...transport.budget import Budget
from ..groups.coordinator import GroupCoordinator
from ..log.disks.log_dirs import LogDirs
from ..replication.partitions import Partitions
from .compaction_watch import CompactionWatch
from .copy_watch import CopyWatch
from .limit_watch import check_limits
from .producer_watch import ProducerWatch
from .reader_watch import ReaderWatch, Search
from .share_metrics import QueueMetrics
from .transaction_watch import TransactionWatch

Check = Callable[[], Iterable[Finding] | Awaitable[Iterable[Finding]]]


class BrokerChecks:
    """Owns the watches of one broker. The metrics only read them."""

    def __init__(
        self,
        problems: Problems,
        *,
        partitions: Partitions,
        log_dirs: LogDirs,
        groups: GroupCoordinator,
        search: Search,
        budgets: Sequence[Budget[Any]],
        transaction_timeout_ms_max: int,
        clock: Clock,
    ) -> None:
        self.problems: Final = problems
        self._partitions = partitions
        self._budgets = budgets
        self._transactions = TransactionWatch(partitions, transaction_timeout_ms_max)
        self.queues: Final = QueueMetrics(groups, problems, partitions.clock)
        self.readers: Final = ReaderWatch(groups, self.queues, search, lambda: partitions.image, partitions.clock)
        self.copies: Final = CopyWatch(groups, partitions, clock)
        self.compaction: Final = CompactionWatch(lambda: log_dirs.managers)
        self.producers: Final = ProducerWatch(lambda: log_dirs.managers, self._memory_bytes)

    def start(self) -> list[asyncio.Task[None]]:
        """Starts a task for each check, so that a slow one delays no other. The caller must cancel them."""
        partitions = self._partitions
        now_ms = partitions.clock.monotonic_ms
        loop = asyncio.get_running_loop()
        every = self._every
        return [
            keep_running(self.readers.watch_queues, name="queue-watch"),
            keep_running(self.readers.watch_groups, name="group-watch"),
            keep_running(self.readers.watch_backlogs, name="lag-watch"),
            keep_running(every(1, self.readers.check), name="reader-watch"),
            keep_running(every(1, lambda: partitions.unstable_followers.check(now_ms())), name="follower-watch"),
            keep_running(every(1, self._check_transactions, per_replica_s=0.001), name="transaction-watch"),
            keep_running(every(2, lambda: check_limits(self._budgets)), name="limit-watch"),
            keep_running(every(2, self.copies.check), name="copy-watch"),
            keep_running(every(10, lambda: self.compaction.check(loop.time())), name="compaction-watch"),
            keep_running(every(10, self.producers.check), name="producer-watch"),
        ]

    def _every(self, pause_s: float, check: Check, *, per_replica_s: float = 0) -> Callable[[], Awaitable[None]]:
        async def keep_checking() -> None:
            while True:
                await asyncio.sleep(pause_s + per_replica_s * len(self._partitions.by_key))
                findings = check()
                self.problems.update(check, await findings if isinstance(findings, Awaitable) else findings)

        return keep_checking

    async def _check_transactions(self) -> list[Finding]:
        return await self._transactions.check(self._partitions.clock.monotonic_ms())

    def _memory_bytes(self) -> int:
        """Returns this process's part of the node's memory, which it shares with the node's other workers."""
        image = self._partitions.image
        node_id = image.node_of(self._partitions.broker_id)
        worker_count = 1 + list(image.workers.values()).count(node_id)
        return node_memory_bytes() // worker_count
