"""The work that the guards of this broker's replicas ask for (rule 36; see `guard.py`).

It tells the controllers of conflicts, copies records before they are deleted, one log at a time, and keeps the notices
about records that were set aside in step with the folders.
"""

import asyncio
import logging
from collections.abc import Callable, Sequence
from random import Random
from typing import Final

from ...node.problems import Finding
from ...proto.command_pb2 import Command, CommandResponse, ReplicaConflictCommand
from ...proto.errors import KafkaStorageError
from ...proto.identifiers import BrokerEpoch, BrokerId, TopicPartition
from ..log.disks.all_logs import AllSetAside
from ..log.folder.set_aside import SetAside, SetAsideReason
from .guard import ReplicaGuard
from .leader_replica import PartitionKey
from .log_description import describe_log
from .problems import ProblemKind, ReplicaProblems
from .rules.follower import SetAsideFirst
from .streams.command_sender import CommandSender, Submit

logger = logging.getLogger(__name__)

LOOK_AGAIN_MS: Final = 2_000
"""How often a replica tries again to set records aside, or has its leader's log start judged again."""


class Conflicts:
    """One per broker. `run` and `sender.run` are its tasks, and `tick` must be called regularly."""

    def __init__(
        self,
        broker_id: BrokerId,
        folders: AllSetAside,
        problems: ReplicaProblems,
        *,
        fetch: Callable[[PartitionKey], None],
        submit: Submit,
        broker_epoch: Callable[[], BrokerEpoch],
        random: Random,
    ) -> None:
        """Sets up the handling of conflicts. `fetch` makes a follower ask its leader again."""
        self._folders = folders
        self._problems = problems
        self._fetch = fetch
        self.sender: Final[CommandSender[ReplicaGuard]] = CommandSender(
            _ConflictCommands(broker_id), submit=submit, broker_epoch=broker_epoch, random=random
        )
        self._to_copy: dict[ReplicaGuard, None] = {}
        self._watched: dict[ReplicaGuard, None] = {}
        self._look_again_ms = 0
        self._notices_are_stale = True
        self._noticed: set[TopicPartition] = set()
        self._wake = asyncio.Event()
        folders.watch_drops(self._dropped)

    def tell(self, guard: ReplicaGuard) -> None:
        """Sends this follower's conflict to the controllers."""
        self.sender.want(guard)

    def set_aside(self, guard: ReplicaGuard) -> None:
        """Copies the records that this follower's guard waits for, and then has it ask its leader again."""
        self._to_copy[guard] = None
        self._wake.set()

    def watch(self, guard: ReplicaGuard) -> None:
        """Makes this follower ask again now and then, for as long as it objects to its leader's log start."""
        self._watched[guard] = None

    def folders_changed(self) -> None:
        """Schedules a renewal of the notices.

        Call this when a whole log was set aside, or the notices of a replica were cleared together with its problems.
        """
        self._notices_are_stale = True
        self._wake.set()

    def replica_removed(self, topic_partition: TopicPartition) -> None:
        """Renews the notice of a removed replica, because the records that it has set aside outlast it."""
        if topic_partition in self._noticed:
            self.folders_changed()

    def tick(self, now_ms: int) -> None:
        if not self._watched or now_ms < self._look_again_ms:
            return
        self._look_again_ms = now_ms + LOOK_AGAIN_MS
        watched, self._watched = self._watched, {}
        for guard in watched:
            if isinstance(guard.waits_for, SetAsideFirst):
                self.set_aside(guard)
            elif guard.replica.closed is None and guard.look_again():
                self._fetch(guard.replica.key)

    async def run(self) -> None:
        """Works until cancelled."""
        while True:
            self._wake.clear()
            while self._to_copy:
                guard = next(iter(self._to_copy))
                del self._to_copy[guard]
                try:
                    await self._copy(guard)
                except Exception:
                    self._to_copy[guard] = None  # its replica still waits; the others come first
                    raise
            if self._notices_are_stale:
                self._notices_are_stale = False
                await self._renew_notices()
            await self._wake.wait()

    async def _copy(self, guard: ReplicaGuard) -> None:
        wanted = guard.waits_for
        if guard.replica.closed is not None or not isinstance(wanted, SetAsideFirst):
            return
        reason = SetAsideReason.UNCLEAN_ELECTION if wanted.is_overruled else SetAsideReason.PRECAUTION
        first, end = wanted.first_offset, wanted.end_offset
        try:
            entry = await self._folders.copy(guard.replica.log, first, end, reason)
        except KafkaStorageError as error:
            if guard.replica.closed is None and guard.waits_for is wanted:
                self._report_failure(guard, wanted, error)
            return
        level = logging.WARNING if wanted.is_overruled else logging.INFO
        logger.log(
            level, "records_set_aside partition=%s from=%d to=%d folder=%s", guard.replica, first, end, entry.name
        )
        self._problems.report(
            ProblemKind.SET_ASIDE,
            f"It has set the records {first} to {end - 1} aside ({reason}): klamm set-aside list",
            *entry.topic_partition,
            first_offset=first,
            end_offset=end,
            size_bytes=entry.size_bytes,
        )
        self._notices_are_stale |= wanted.is_overruled
        if guard.replica.closed is None and guard.waits_for is wanted:
            guard.was_set_aside(wanted)
            self._fetch(guard.replica.key)

    def _report_failure(self, guard: ReplicaGuard, wanted: SetAsideFirst, error: KafkaStorageError) -> None:
        first, end = wanted.first_offset, wanted.end_offset
        before = self._problems.summary()
        self._problems.report(
            ProblemKind.CONFLICT,
            f"It follows again when it has set its records {first} to {end - 1} aside, but {error}",
            *guard.replica.log.topic_partition,
            first_offset=first,
            end_offset=end,
        )
        if self._problems.summary() is not before:
            logger.error("set_aside_waits partition=%s from=%d to=%d error=%s", guard.replica, first, end, error)
        self.watch(guard)

    def _dropped(self, entry: SetAside, makes_room: bool) -> None:
        if makes_room:
            self._problems.report(
                ProblemKind.SET_ASIDE_DROPPED,
                f"Records from offset {entry.first_offset} on, which were set aside as a precaution, were dropped to "
                "stay within log.set.aside.bytes.",
                *entry.topic_partition,
                size_bytes=entry.size_bytes,
            )
        elif entry.topic_partition in self._noticed:
            self.folders_changed()

    async def _renew_notices(self) -> None:
        """Renews the notices about records that were set aside.

        A precaution is not worth a lasting notice: any failover after a restart may leave one.
        """
        try:
            entries = await self._folders.entries()
            if any(entry.reason is SetAsideReason.PRECAUTION for entry in entries):
                await self._folders.trim()
        except KafkaStorageError as error:
            logger.error("set_aside_not_listed error=%s", error)
            return
        newest = {entry.topic_partition: entry for entry in entries if entry.reason is not SetAsideReason.PRECAUTION}
        self._noticed = set(newest)
        findings = []
        for name, entry in newest.items():
            message = f"It has records set aside ({entry.reason}). To export or drop them: klamm set-aside list"
            findings.append(Finding(ProblemKind.SET_ASIDE, message, name.topic, name.partition))
        self._problems.update(self, findings)


class _ConflictCommands:
    """The kind of command that reports conflicts. Its answer comes with the metadata."""

    def __init__(self, broker_id: BrokerId) -> None:
        self._broker_id = broker_id

    def build(self, replicas: Sequence[ReplicaGuard], broker_epoch: BrokerEpoch) -> tuple[Command, list[object]]:
        command = ReplicaConflictCommand(broker_id=self._broker_id, broker_epoch=broker_epoch)
        asked: list[object] = []
        for guard in replicas:
            if guard.replica.closed is not None or guard.replica.leader_epoch is None or not guard.is_in_conflict:
                continue
            entry = command.partitions.add(
                topic_id=guard.replica.key[0],
                partition=guard.replica.key[1],
                leader_epoch=guard.replica.leader_epoch,
                diverging_offset=guard.diverging_offset,
                leader_high_watermark=guard.leader_high_watermark,
            )
            describe_log(entry.log, guard.replica.log, guard.replica.high_watermark)
            asked.append(guard)
        return Command(replica_conflict=command), asked

    def answered(self, asked: list[object], response: CommandResponse) -> list[ReplicaGuard]:
        return []
