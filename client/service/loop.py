"""What every service does: it claims its clients, stops when it is told to, and leaves them at the last commit.

`serial_loop.py` calls the handler for one record or list at a time, and `window_loop.py` for many records at once. Both
are generators of steps (see `rebalance.py`), and keep these rules:

* An offset is committed only when everything that was sent for the records before it is stored.
* A stop or a rebalance waits for the running calls: with concurrency, for `drain_timeout_ms` at most.
* The pause before a retry keeps no transaction open.
* Only a record's own fault uses up its attempts (see `failures.py`).
"""

import asyncio
import logging
import threading
from abc import ABC, abstractmethod
from typing import Final

from ...proto.errors import KafkaError
from ...proto.identifiers import TopicPartition
from ..consume.consumer_core import ConsumerCore
from ..consume.group.consumer_group import ConsumerGroup
from ..consume.group.member_state import MemberState
from ..consume.group.offset_messages import ConsumedOffset, Offsets
from ..consume.group.rebalance import OnLoop, Steps
from ..network.backoff import client_backoff
from ..network.locks import interrupt_safe
from .attempts import Attempts
from .commits import PlainCommits, TransactionalCommits
from .failures import OUTAGE_PAUSE_MS_MAX, cause_of
from .options import RunOptions
from .progress import Progress
from .watchdog import STOP_TIMEOUT_S, Watchdog

logger = logging.getLogger(__name__)

COMMIT_INTERVAL_MS: Final = 100
"""A busy service commits about this often."""

_claim_lock: Final = interrupt_safe(threading.Lock())  # two threads must not both find that a client is free


class ServiceLoop(ABC):
    """One call of `run`. The consumer drives `steps`, and then `finish`, however the steps have ended."""

    def __init__(self, core: ConsumerCore, group: ConsumerGroup, options: RunOptions) -> None:
        """Claims the clients for a service."""
        assert core.reads is not None
        self._core = core
        self._group = group
        self._results = group.offsets.results
        self._progress = Progress(core)
        with _claim_lock:
            options.check(core)
            producer = self._producer = options.producer_core()
            self._mark_clients(runs_service=True)
        self._clock = core.cluster.clock
        self._commits: PlainCommits | TransactionalCommits
        if producer is None or producer.transactions is None:
            self._commits = PlainCommits(group, core.reads, producer)
        else:
            self._commits = TransactionalCommits(group, core.reads, producer)
        self._is_transactional = isinstance(self._commits, TransactionalCommits)
        self._had_auto_commits = group.offsets.auto_commits
        self._watchdog = Watchdog(core.loop, lambda: self._must_stop)
        self._attempts = Attempts(core, options)
        self._outages = client_backoff(core.cluster.random, max_ms=OUTAGE_PAUSE_MS_MAX, patience=1)
        self._started_partitions: set[TopicPartition] = set()
        self._is_stopping = False

    def steps(self) -> Steps:
        """Handles records until the service is stopped."""
        logger.info("service_started group=%s", self._group.member.group_id)
        yield OnLoop(self._start)
        yield from self._work()

    async def finish(self) -> None:
        """Leaves the consumer at its last commit and the producer without a transaction, also after a cancellation."""
        self._watchdog.close()
        try:
            async with asyncio.timeout(STOP_TIMEOUT_S):
                try:
                    await self._commit_after_interruption()
                finally:
                    self._commits.rewind()
                await self._commits.abort()
        except (KafkaError, TimeoutError) as error:
            logger.warning("service_left_work_unfinished group=%s error=%r", self._group.member.group_id, error)
        finally:
            self._core.woken = False
            self._mark_clients(runs_service=False)
            self._group.offsets.auto_commits = self._had_auto_commits and not self._is_transactional

    def stop(self) -> None:
        """Ends the steps when the work in progress is committed. A signal handler can call it."""
        self._is_stopping = True

    @abstractmethod
    def _work(self) -> Steps:
        """Returns the steps that handle records until the service must stop."""

    @abstractmethod
    async def _commit_after_interruption(self) -> None:
        """Commits what can still be committed if the steps were cancelled or interrupted."""

    async def _start(self) -> None:
        self._watchdog.start()
        await self._watchdog.wait_for(self._commits.take_over)

    def _mark_clients(self, *, runs_service: bool) -> None:
        self._core.runs_service = runs_service
        self._results.mark_service(is_running=runs_service)
        self._core.stalled_seconds = self._progress.stalled_seconds if runs_service else None
        if self._producer is not None:
            self._producer.runs_service = runs_service

    @property
    def _must_stop(self) -> bool:
        return self._is_stopping or self._core.woken or self._core.is_closing

    def _has_reached_end(self) -> bool:
        """A job that starts at the latest offsets must commit them, or its next run would start at later ones."""
        return self._core.has_reached_end() and not self._start_offsets()

    @property
    def _is_joining(self) -> bool:
        return self._group.member.state in (MemberState.JOINING, MemberState.SYNCING)

    def _log_outage(self, error: BaseException) -> None:
        logger.warning("service_interrupted group=%s error=%r", self._group.member.group_id, cause_of(error))

    def _forget_unassigned(self) -> None:
        """Forgets what is known about partitions that have gone to other members."""
        if self._group.is_stable:
            self._progress.forget_unassigned()
            self._attempts.suspects.keep_only(self._core.positions)

    def _start_offsets(self) -> Offsets:
        """Returns where new partitions start, if that must be committed before their records are handled.

        Otherwise their next owner would start at a later end, and skip the records that this one has not finished.
        """
        if self._core.config.auto_offset_reset != "latest":
            return {}
        cache = self._core.cluster.cache
        with self._core.lock:
            return {
                partition: ConsumedOffset.at(position, *position.checkpoint)
                for partition, position in self._core.positions.items()
                if position.checkpoint is not None
                and partition not in self._started_partitions
                and cache.topic(partition.topic) is not None  # the offset of a deleted topic would be refused forever
            }
