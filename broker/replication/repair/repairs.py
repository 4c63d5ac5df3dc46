"""Repairs the damaged replicas of this broker, and tells the status about them (rule 39).

    the replica                                        readers of the range get    the status says
    has a range that another replica may have          KAFKA_STORAGE_ERROR         DAMAGED
    has one that all others have said they lack        CORRUPT_MESSAGE             UNREPAIRABLE
    has had its range given up by the operator         the records after it        nothing; an event tells of it

A damaged replica stays in sync. A leader whose repair takes long offers its leadership to the replicas in sync that
have no damage, and to no other: so the leadership cannot go round among damaged ones. That is also the way out if the
range was never committed and no follower has it: the new leader's log ends before it, and this one is truncated.

A log with stale segments (rule 41) is elected only for records that no other has. It offers its leadership in the same
way, as soon as they are copied, and is then copied again itself.
"""

import asyncio
import logging
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from random import Random
from typing import TYPE_CHECKING, Final

from ....base.background import keep_running
from ....base.backoff import Backoff
from ....base.suggested_command import klamm_command
from ....cluster.image import MetadataImage
from ....proto.command_pb2 import Command, ReplicaFailedCommand
from ....proto.errors import KafkaStorageError, NetworkError, PolicyViolationError
from ....proto.identifiers import BrokerEpoch, BrokerId
from ....proto.replication_pb2 import FetchRangeRequest, FetchRangeResponse
from ...log.formats.file_names import LOG_SUFFIX, file_name
from ...log.integrity.damage import DamagedRange
from ...log.upkeep.log_repair import LogRepair
from ...log.upkeep.log_tasks import start_log_task
from ..problems import ProblemKind
from ..streams.command_sender import Submit
from ..streams.transport import ReplicaTransport
from .replica_repair import ReplicaRepair, brokers_named

if TYPE_CHECKING:
    from ..partition import Partition

logger = logging.getLogger(__name__)

_AT_ONCE: Final = 4
_RETRY_MS: Final = 200
_RETRY_MS_MAX: Final = 5_000
_HAND_OVER_MS: Final = 3_000
"""A leader is damaged for this long before it hands over, at most: followers that wait for it must still be in sync."""
_ASK_AGAIN_MS: Final = 1_000
_STALE_SEGMENTS_LEAD: Final = (
    "Old files were copied over its log, so keys that were deleted since may be read again. It leads because no other "
    "replica was known to have all its records. Start the other replicas: once one is in sync, that one takes over."
)


class _Running:
    """The work for one damaged replica."""

    def __init__(self, repair: ReplicaRepair) -> None:
        self.repair: Final = repair
        self.lock: Final = asyncio.Lock()  # held during an attempt
        self.wakeup: Final = asyncio.Event()
        self.failure = ""  # why the last attempt could not write


class Repairs:
    """One per broker."""

    def __init__(
        self,
        *,
        broker_id: BrokerId,
        broker_epoch: Callable[[], BrokerEpoch],
        image: Callable[[], MetadataImage],
        full_brokers: Callable[[], frozenset[BrokerId]],
        transport: ReplicaTransport,
        submit: Submit,
        random: Random,
    ) -> None:
        self._broker_id = broker_id
        self._broker_epoch = broker_epoch
        self._image = image
        self._full_brokers = full_brokers
        self._transport = transport
        self._submit = submit
        self._random = random
        self._running: dict[Partition, _Running] = {}
        self._with_stale_segments: set[Partition] = set()  # lead until another replica can
        self._tasks: set[asyncio.Task[None]] = set()
        self._slots = asyncio.Semaphore(_AT_ONCE)
        self._is_stopped = False

    def replace_stale_segments(self, partition: Partition) -> None:
        """Starts to hand the leadership over if the log has stale segments and another log may be better.

        Call this for a leader. If its log has stale segments, it hands over to a replica that has none.
        """
        is_new = partition.log.has_stale_segments and partition not in self._with_stale_segments
        if is_new and not self._is_stopped and self._may_be_replaced(partition):
            self._with_stale_segments.add(partition)
            hand_over = partial(self._hand_over_stale_segments, partition)
            self._keep(keep_running(hand_over, name="stale-segments-hand-over", subject=partition))

    def is_running(self, partition: Partition) -> bool:
        """Returns True until the repair of this replica has done its last write."""
        return partition in self._running

    async def shutdown(self) -> None:
        """Ends the work. Returns when no thread writes any more."""
        self._is_stopped = True
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def give_up(self, partition: Partition, *, force: bool) -> list[tuple[int, int]]:
        """Copies what the other replicas have of the damaged ranges, and makes empty offsets of the rest. Returns
        these as (first offset, end offset). The other replicas that lack them copy them from here.

        :raises PolicyViolationError: a replica that may have the records does not answer, and `force` is not set.
        :raises KafkaStorageError: the disk failed.
        """
        running = self._running.get(partition)
        if running is None:
            return []
        async with running.lock:
            await running.repair.attempt(self._peers(partition))
            if partition.log.damaged_ranges and running.repair.silent and not force:
                raise PolicyViolationError(
                    f"there is no answer from {brokers_named(running.repair.silent)}, where the records may be intact; "
                    "start it, or use --force"
                )
            peers = [peer for peer in self._peers(partition) if peer not in running.repair.silent]
            given_up = await running.repair.attempt(peers, gives_up=True)
        for first_offset, end_offset in given_up:
            logger.error(
                "records_given_up partition=%s first_offset=%d end_offset=%d", partition, first_offset, end_offset
            )
            partition.host.problems.report(
                ProblemKind.RECORDS_GIVEN_UP,
                f"An operator has given up the damaged offsets {first_offset} to {end_offset - 1}.",
                partition.topic,
                partition.key[1],
                first_offset=first_offset,
                end_offset=end_offset,
            )
        self._report(partition, running)
        running.wakeup.set()
        return given_up

    def damage_found(self, partition: Partition) -> None:
        """Starts the repair of a replica whose log has damage, or wakes up the one that is running."""
        if self._is_stopped or partition.closed is not None:
            return
        running = self._running.get(partition)
        if running is None:
            running = self._running[partition] = _Running(ReplicaRepair(partition, self._ask))
            self._keep(start_log_task(partition.log, self._run(partition, running), name="repair"))
            hand_over = partial(self._hand_over_if_slow, partition, running)
            self._keep(keep_running(hand_over, name="repair-hand-over", subject=partition))
        running.wakeup.set()
        self._report(partition, running)

    def _keep(self, task: asyncio.Task[None]) -> None:
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _run(self, partition: Partition, running: _Running) -> None:
        try:
            await self._repair_until_intact(partition, running)
        finally:
            del self._running[partition]
        LogRepair(partition.log).ended()
        self._report(partition, running)

    async def _repair_until_intact(self, partition: Partition, running: _Running) -> None:
        backoff = Backoff(_RETRY_MS, _RETRY_MS_MAX)
        while partition.closed is None and partition.log.is_damaged:
            async with running.lock, self._slots:
                running.wakeup.clear()
                try:
                    await running.repair.attempt(self._peers(partition))
                    running.failure = ""
                except KafkaStorageError as error:
                    if running.failure != str(error):
                        logger.error("repair_failed partition=%s error=%s", partition, error)
                    running.failure = str(error)
            self._report(partition, running)
            if partition.log.is_damaged:
                await asyncio.sleep(_RETRY_MS / 1000)  # even if the attempt itself has found more
                with suppress(TimeoutError):
                    async with asyncio.timeout((backoff.next_ms() - _RETRY_MS) / 1000):
                        await running.wakeup.wait()

    # -- the other replicas

    def _peers(self, partition: Partition) -> list[BrokerId]:
        """Returns the other replicas: first those most likely to answer, and followers before the leader."""
        image = self._image()
        partition_image = image.partition(partition.topic_id_partition.topic_id, partition.key[1])
        if partition_image is None:
            return []

        def rank(peer: BrokerId) -> tuple[bool, bool, bool]:
            return (
                peer not in partition.host.active_brokers,
                peer not in partition_image.isr,
                peer == partition_image.leader,
            )

        return sorted((peer for peer in partition_image.replicas if peer != self._broker_id), key=rank)

    async def _ask(self, peer: BrokerId, request: FetchRangeRequest) -> FetchRangeResponse:
        broker = self._image().brokers.get(peer)
        if broker is None or broker.endpoint_for_brokers is None:
            raise NetworkError(f"broker {peer} is not registered")
        request.broker_id = self._broker_id
        return await self._transport.fetch_range(broker.endpoint_for_brokers, request)

    async def _hand_over_if_slow(self, partition: Partition, running: _Running) -> None:
        while True:
            await asyncio.sleep(min(_HAND_OVER_MS, partition.host.replica_lag_time_max_ms // 3) / 1000)
            if self._running.get(partition) is not running:
                return
            if partition.log.damaged_ranges or partition.log.lacks_producer_state:
                await self._hand_over(partition)

    async def _hand_over_stale_segments(self, partition: Partition) -> None:
        problems = partition.host.problems
        name = partition.log.topic_partition
        while self._may_be_replaced(partition):
            problems.report(ProblemKind.LOG_OUTDATED, _STALE_SEGMENTS_LEAD, *name)
            is_asked = await self._hand_over(partition)
            await asyncio.sleep((_ASK_AGAIN_MS if is_asked else _RETRY_MS) / 1000)
        self._with_stale_segments.remove(partition)
        if partition.compaction.recopy_reason is None and partition.closed is None:
            problems.clear(ProblemKind.LOG_OUTDATED, *name)

    def _may_be_replaced(self, partition: Partition) -> bool:
        """Returns True while a log with stale segments leads, and another may be better.

        If none can be, it loses its mark.
        """
        leader = partition.leader
        log = partition.log
        if leader is None or partition.closed is not None or not log.has_stale_segments:
            return False
        if partition.compaction.copied_by.issuperset(leader.state.followers):
            logger.error("stale_segments_kept partition=%s", partition)
            log.clear_doubt()
        return log.has_stale_segments

    async def _hand_over(self, partition: Partition) -> bool:
        """Returns True if the controllers were asked to let a replica lead that is in sync and intact."""
        leader = partition.leader
        log = partition.log
        if leader is None:
            return False
        others = leader.state.isr.committed - {self._broker_id} - self._full_brokers()
        if not log.is_damaged:
            others -= partition.compaction.copied_by  # they have the same stale segments
        intact = {peer for peer in sorted(others) if await self._is_intact(peer, partition)}
        if not intact or partition.leader is not leader or not (log.is_damaged or log.has_stale_segments):
            return False
        logger.warning(
            "damaged_leader_hands_over partition=%s epoch=%d to=%s", partition, leader.leader_epoch, sorted(intact)
        )
        # As on a full disk: this replica stays in sync, and the controllers pass over the brokers that are named.
        command = ReplicaFailedCommand(
            broker_id=self._broker_id,
            broker_epoch=self._broker_epoch(),
            full_brokers=sorted(set(self._peers(partition)) - intact),
        )
        topic_id, number = partition.key
        command.partitions.add(topic_id=topic_id, partition=number, leader_epoch=leader.leader_epoch, disk_full=True)
        await self._submit(Command(request_id=self._random.randbytes(16), replica_failed=command))
        return True

    async def _is_intact(self, peer: BrokerId, partition: Partition) -> bool:
        topic_id, number = partition.key
        try:
            return (await self._ask(peer, FetchRangeRequest(topic_id=topic_id, partition=number))).is_intact
        except NetworkError:
            return False

    # -- the status

    def _is_target(self, partition: Partition) -> bool:
        """Returns True if this replica stays in a reassignment that removes others."""
        partition_image = self._image().partition(partition.topic_id_partition.topic_id, partition.key[1])
        return (
            partition_image is not None
            and bool(partition_image.removing_replicas)
            and self._broker_id in partition_image.target_replicas
        )

    def _report(self, partition: Partition, running: _Running) -> None:
        if partition.closed is not None:
            return
        problems = partition.host.problems
        name = (partition.topic, partition.key[1])
        ranges = partition.log.damaged_ranges
        unrepairable = partition.log.unrepairable_ranges
        lost = [damaged for damaged in ranges if damaged in unrepairable]
        waiting = [damaged for damaged in ranges if damaged not in unrepairable]
        is_target = self._is_target(partition)
        move = " A move of the partition waits until a replica that stays is intact." if is_target else ""
        if lost:
            message = f"{_described(lost)}, and {_what_is_left(name, running.repair.with_unfit_copy)}{move}"
            problems.report(
                ProblemKind.UNREPAIRABLE,
                message,
                *name,
                first_offset=lost[0].first_offset,
                end_offset=lost[0].end_offset,
            )
        else:
            problems.clear(ProblemKind.UNREPAIRABLE, *name)
        if partition.log.failure is not None:
            what_next = "The repair waits for a restart of the broker, because the log has failed."
        elif running.failure:
            what_next = f"The repair cannot write: {running.failure}. Check the disk."
        elif running.repair.silent:
            what_next = f"The repair waits for {brokers_named(running.repair.silent)}, which must be running."
        else:
            what_next = "It is being repaired."
        if waiting:
            message = f"{_described(waiting)}. {what_next}{move}"
            first, end = waiting[0].first_offset, waiting[0].end_offset
            problems.report(ProblemKind.DAMAGED, message, *name, first_offset=first, end_offset=end)
        elif partition.log.is_damaged and not lost:
            problems.report(ProblemKind.DAMAGED, f"A file of the log must be written again. {what_next}", *name)
        else:
            problems.clear(ProblemKind.DAMAGED, *name)


def _what_is_left(name: tuple[str, int], with_unfit_copy: set[BrokerId]) -> str:
    command = f"`{klamm_command('partitions give-up-damaged', *name)}`"
    stop = "Consumers stop there. Stop the broker and put back a copy of the segment"
    if not with_unfit_copy:
        return f"no other replica has an intact copy. {stop}, or accept the loss with {command}."
    return (
        f"the copy on {brokers_named(with_unfit_copy)} may have records whose tombstones or transaction markers are "
        f"gone. {stop}, or take that copy all the same with {command}; deleted keys may then come back."
    )


def _described(ranges: list[DamagedRange]) -> str:
    first = ranges[0]
    noun = "places" if len(ranges) > 2 else "place"
    more = f", as in {len(ranges) - 1} more {noun}" if len(ranges) > 1 else ""
    file = file_name(first.segment, LOG_SUFFIX)
    return f"Offsets {first.first_offset} to {first.end_offset - 1} cannot be read ({file}: {first.reason}){more}"
