"""One coordinator of one broker: a shard for each partition of the state topic that the broker leads.

It follows the metadata: it opens and loads a shard when the broker becomes the leader of a partition, and closes it
when that leadership ends. It finds the broker, or the shard, that a key belongs to. The rules for groups or
transactions are in its subclasses, and in their shards (`shard.py`).

To write a new coordinator, derive from `Coordinator` and `Shard`, and give it a `StateTopic`, a `Replay` that builds a
shard from its records, and a `StateMachine` for each key.
"""

import asyncio
import logging
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from ...base.background import keep_running
from ...base.clock import Clock
from ...cluster.image import MetadataImage, TopicImage
from ...proto.errors import ErrorCode
from ...proto.identifiers import BrokerId, TopicId, TopicPartition
from ..replication.deadline_timer import DeadlineTimer
from .keys import fits
from .loader import load
from .shard import Entry, Shard, ShardState
from .state_log import StateLog, StateLogs
from .state_topic import StateTopic, StateTopicConfig, Submit

logger = logging.getLogger(__name__)


class Coordinator[S: Shard[Any]](ABC):
    """Lives on the broker's event loop. It is made before the first metadata; `shutdown` comes after the last request.

    With each change of the metadata call `resign` first, then let the replica manager act on the change, then call
    `on_metadata`.
    """

    def __init__(
        self,
        *,
        broker_id: BrokerId,
        topic: StateTopicConfig,
        logs: StateLogs,
        submit: Submit,
        clock: Clock,
        on_fatal: Callable[[Exception], None],
        too_long: ErrorCode,
    ) -> None:
        """Creates a coordinator without shards.

        `on_fatal` is called when an invariant broke: the process must end. `too_long` refuses a key that the format of
        the records has no room for.
        """
        self._broker_id = broker_id
        self._logs = logs
        self._on_fatal = on_fatal
        self._too_long = too_long
        self._image = MetadataImage.empty()
        self._topic = StateTopic(topic, lambda: self._image, submit, clock)
        self._timer: DeadlineTimer[Entry[Any]] = DeadlineTimer(clock, self._tick)
        self._shards: dict[int, S] = {}
        self._loads: dict[int, asyncio.Task[None]] = {}  # one for each shard
        self._background: list[asyncio.Task[None]] = []
        self._down = False

    # --- what is added by the class derived from this one ---

    @abstractmethod
    def _new_shard(self, log: StateLog, topic_id: TopicId) -> S:
        """Returns a shard that is not loaded yet."""

    def _topics_changed(self, old: MetadataImage, new: MetadataImage) -> None:
        """Handles topics that were created, were deleted or got more partitions."""

    # --- life ---

    def _run_in_background(self, work: Callable[[], Awaitable[None]], *, name: str) -> None:
        """Keeps `work` running until `shutdown`."""
        self._background.append(keep_running(work, name=name, on_fatal=self._on_fatal))

    def _guard(self, work: Callable[[], None]) -> None:
        try:
            work()
        except Exception as error:  # outermost: the event loop would log it and go on
            logger.critical("coordinator_failed broker=%d topic=%s", self._broker_id, self._topic.name, exc_info=error)
            self._on_fatal(error)

    def _tick(self, entry: Entry[Any]) -> None:
        self._guard(lambda: entry.shard.tick(entry))

    async def shutdown(self) -> None:
        """Ends all coordination; every waiting request is told NOT_COORDINATOR."""
        self._down = True
        tasks = [*self._loads.values(), *self._background]
        for number in tuple(self._shards):
            self._close(number)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        await self._topic.close()
        self._timer.close()
        self._logs.close()

    # --- metadata ---

    def resign(self, new: MetadataImage) -> None:
        """Closes at once the shards that, according to `new`, another broker leads, or this one in another epoch."""
        topic = new.topics.get(self._topic.name)
        for number, shard in tuple(self._shards.items()):
            if not self._leads(topic, number, shard):
                self._close(number)

    def _leads(self, topic: TopicImage | None, number: int, shard: S) -> bool:
        if topic is None or topic.topic_id != shard.topic_id or number >= len(topic.partitions):
            return False
        partition = topic.partitions[number]
        return partition.leader == self._broker_id and partition.leader_epoch == shard.log.leader_epoch

    def _close(self, number: int) -> None:
        shard = self._shards.pop(number)
        logger.info(
            "coordinator_unloaded partition=%s epoch=%d keys=%d waiting=%d",
            shard,
            shard.log.leader_epoch,
            len(shard.entries),
            len(shard.waiters),
        )
        shard.close()
        self._loads.pop(number).cancel()

    async def on_metadata(self, old: MetadataImage, new: MetadataImage) -> None:
        """Acts on a change, after the replica manager did. Shards are loaded in the background."""
        self._image = new
        if self._down:
            return
        self.resign(new)
        if old.topics is new.topics and old.access_rules is new.access_rules:
            return
        self._topics_changed(old, new)
        topic = new.topics.get(self._topic.name)
        if topic is not None:
            self._open(topic)

    def _open(self, topic: TopicImage) -> None:
        opened: list[S] = []
        for partition in topic.partitions:
            number = partition.partition
            if partition.leader != self._broker_id or number in self._shards:
                continue
            log = self._logs.open(TopicPartition(topic.name, number), topic.topic_id, partition.leader_epoch)
            self._shards[number] = self._new_shard(log, topic.topic_id)
            opened.append(self._shards[number])
        # Only a few are loaded at the same time, and a long log may take seconds.
        for shard in sorted(opened, key=lambda shard: shard.log.high_watermark()):
            number = shard.log.partition
            self._loads[number] = keep_running(partial(self._load, number), name="load", subject=str(shard))

    async def _load(self, number: int) -> None:
        """Loads a shard. An error concerns only this shard, or one bad record would stop each broker in turn."""
        shard = self._shards[number]
        try:
            await load(shard)
        except Exception:
            if not shard.closed:  # it may be filled in part, so the next attempt gets an empty one
                shard.close()
                log = self._logs.open(TopicPartition(self._topic.name, number), shard.topic_id, shard.log.leader_epoch)
                self._shards[number] = self._new_shard(log, shard.topic_id)
            raise

    def shards(self) -> list[S]:
        """Returns all shards of this broker, including those that are still being loaded."""
        return list(self._shards.values())

    def _active_shards(self) -> list[S]:
        """Returns the shards that are loaded. The log of one may be suspended, and come back in the same epoch."""
        return [shard for shard in self._shards.values() if shard.state is ShardState.ACTIVE]

    # --- who coordinates a key ---

    async def find(self, key: str) -> BrokerId | ErrorCode:
        """Returns the broker that coordinates the key.

        Creates the state topic if it is missing; COORDINATOR_NOT_AVAILABLE while the partition has no leader.
        """
        if not fits(key):
            return self._too_long
        error = await self._topic.ensure()
        if error is not ErrorCode.NONE:
            return error
        leader = self.coordinator_of(key)
        return ErrorCode.COORDINATOR_NOT_AVAILABLE if leader is None else leader

    def coordinator_of(self, key: str) -> BrokerId | None:
        """Returns the broker that coordinates the key.

        Unlike `find`, it creates nothing. None while the key has no coordinator.
        """
        topic = self._topic.get()
        number = self._topic.partition_of(key)
        return None if topic is None or number is None else topic.partitions[number].leader

    def _shard(self, key: str) -> S | ErrorCode:
        """Returns the shard of the key if it serves, else the error to answer."""
        if self._down:  # an error that all clients know: older ones give up at others
            return ErrorCode.NOT_COORDINATOR
        if not fits(key):  # checked first: hashing takes time that grows with the length
            return self._too_long
        number = self._topic.partition_of(key)
        shard = None if number is None else self._shards.get(number)
        if shard is None:
            return ErrorCode.NOT_COORDINATOR
        error = shard.check()
        return shard if error is ErrorCode.NONE else error
