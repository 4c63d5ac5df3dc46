"""The list of a broker's checks. Each returns what is wrong now, and need not clear anything.

Most run periodically. Events and the problems of single replicas, such as records that were set aside, are reported
where they happen, because no check should visit all partitions.
"""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from typing import TYPE_CHECKING, Any, Final

from ...base.background import keep_running
from ...base.budget import Budget
from ...base.clock import Clock
from ...cluster.image import MetadataImage
from ...cluster.remote_log import needs_bucket
from ...node.links.link_watch import LinkWatch
from ...node.problems import Finding, Problems
from ...node.process.checks import Check, start_checks
from ...node.process.memory_limit import node_memory_bytes
from ...proto.problems_pb2 import ProblemKind
from ..groups.coordinator import GroupCoordinator
from ..log.disks.log_dirs import LogDirs
from ..replication.partitions import Partitions
from ..settings.config import BrokerConfig
from .compaction_watch import CompactionWatch
from .copy_watch import CopyWatch
from .disk_watch import check_log_dirs
from .limit_watch import check_limits
from .producer_watch import ProducerWatch
from .reader_watch import ReaderWatch, Search
from .share_metrics import QueueMetrics
from .sync_check import check_syncs
from .token_keys import check_token_keys
from .transaction_watch import TransactionWatch

if TYPE_CHECKING:
    from ..security.sasl.key_set import KeySet
    from ..tiering.tiering import Tiering

_DISK_HANGS: Final = (
    "A read or a sync of its disk does not return, so it has stopped its heartbeats, and other brokers take over. "
    "It returns by itself when the disk responds."
)
_DISK_IS_SLOW: Final = (
    "Reads or syncs of its disk take seconds, again and again, and clients wait for them. Check the disk, or move the "
    "broker's replicas away."
)
_NO_BUCKET: Final = "The broker has no bucket, but other nodes or tiered topics do. Set remote.log.storage.url."


class BrokerChecks:
    """Owns the watches of one broker. The metrics only read them."""

    def __init__(
        self,
        problems: Problems,
        config: BrokerConfig,
        *,
        partitions: Partitions,
        link_watch: LinkWatch,
        log_dirs: LogDirs,
        groups: GroupCoordinator,
        search: Search,
        budgets: Sequence[Budget[Any]],
        clock: Clock,
    ) -> None:
        self.problems: Final = problems
        self._partitions = partitions
        self._config = config
        self._link_watch = link_watch
        self._log_dirs = log_dirs
        self._budgets = budgets
        self._transactions = TransactionWatch(partitions, config.transactions.max_timeout_ms)
        self.queues: Final = QueueMetrics(groups, problems, partitions.clock)
        self.readers: Final = ReaderWatch(groups, self.queues, search, lambda: partitions.image, partitions.clock)
        self.copies: Final = CopyWatch(groups, partitions, clock)
        self.compaction: Final = CompactionWatch(lambda: log_dirs.managers)
        self.producers: Final = ProducerWatch(lambda: log_dirs.managers, self._memory_bytes)
        log_dirs.add_failure_listener(lambda _: problems.run(self._check_log_dirs))
        problems.run(self._check_log_dirs)  # a full disk can be the reason why the start does not get any further
        self._check_syncs(partitions.image)  # `settings_changed` is not called while the metadata has no settings

    def start(self, tiering: Tiering | None, key_sets: Callable[[], Iterable[KeySet]]) -> list[asyncio.Task[None]]:
        """Starts the periodic checks, and the tasks that observe for them. The caller must cancel the tasks."""
        partitions = self._partitions
        now_ms = partitions.clock.monotonic_ms
        loop = asyncio.get_running_loop()
        checks = [
            Check("disk-check", self._check_log_dirs, pause_s=0.5),
            Check("disk-hang-check", self._check_disk_calls, pause_s=1),
            Check("link-check", self._link_watch.check, pause_s=1),
            Check("reader-watch", self.readers.check, pause_s=1),
            Check("queue-retention-check", self.queues.check, pause_s=1),
            Check("follower-watch", lambda: partitions.unstable_followers.check(now_ms()), pause_s=1),
            Check("transaction-watch", self._check_transactions, pause_s=lambda: 1 + len(partitions.by_key) / 1000),
            Check("limit-watch", lambda: check_limits(self._budgets), pause_s=2),
            Check("token-keys-check", lambda: check_token_keys(key_sets()), pause_s=2),
            Check("copy-watch", self.copies.check, pause_s=2),
            Check("compaction-watch", lambda: self.compaction.check(loop.time()), pause_s=10),
            Check("producer-watch", self.producers.check, pause_s=10),
        ]
        if tiering is not None:
            pause_s = self._config.bucket.task_interval_ms / 1000
            checks += [
                Check("upload-check", tiering.check_uploads, pause_s),
                Check("sweep-check", tiering.check_sweeps, pause_s),
                Check("pin-check", tiering.check_pins, pause_s),
                Check("backup-check", tiering.restore_points.check, pause_s),
            ]
        return [
            *start_checks(self.problems, checks),
            keep_running(self.readers.watch_queues, name="queue-watch"),
            keep_running(self.readers.watch_groups, name="group-watch"),
            keep_running(self.readers.watch_backlogs, name="lag-watch"),
        ]

    def settings_changed(self, image: MetadataImage, *, has_bucket: bool) -> None:
        """Runs the checks that depend on the settings in the metadata."""
        self.copies.forget_former_copies()
        lacks_bucket = not has_bucket and needs_bucket(image.configs.values())
        self.problems.update("bucket", [Finding(ProblemKind.BUCKET_UNAVAILABLE, _NO_BUCKET)] if lacks_bucket else [])
        self._check_syncs(image)

    def _check_syncs(self, image: MetadataImage) -> None:
        self.problems.update("syncs", check_syncs(self._config, image))

    def _check_log_dirs(self) -> Iterable[Finding]:
        image = self._partitions.image
        return check_log_dirs(self._log_dirs, lambda name: image.topic_config(name, self._config.topic_defaults))

    def _check_disk_calls(self) -> Iterable[Finding]:
        if self._log_dirs.disk_calls.stuck_ms(self._partitions.clock.monotonic_ms()) > self._config.disk_hang_ms:
            yield Finding(ProblemKind.NODE_STALLS, _DISK_HANGS, detail="disk")
        elif self._log_dirs.disk_calls.are_slow:
            yield Finding(ProblemKind.NODE_STALLS, _DISK_IS_SLOW, detail="disk")

    async def _check_transactions(self) -> list[Finding]:
        return await self._transactions.check(self._partitions.clock.monotonic_ms())

    def _memory_bytes(self) -> int:
        """Returns this process's part of the node's memory, which it shares with the node's other workers."""
        image = self._partitions.image
        node_id = image.node_of(self._partitions.broker_id)
        worker_count = 1 + list(image.workers.values()).count(node_id)
        return node_memory_bytes() // worker_count
