"""A reassignment removes replicas only after one that stays has reported that its log is intact (rule 39).

The controllers leave a reassignment open when all its target replicas are in sync. These see that in the metadata:

    this target replica                            reports that it is intact
    was added, and has copied its log in this run  at once, because it has checked every batch as it came
    was added, and its broker has restarted since  when it has read its log
    was there before, and none was added           when it has read its log
    was there before, and another was added        never; that one does

In each case it first waits for the repair of the damage that it knows, which still has the other replicas to copy from.
Its check ends with a look at the files under the names of its segments, which must be those that it wrote or read.
"""

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from random import Random
from typing import TYPE_CHECKING, Final

from ....base.background import keep_running
from ....cluster.image import MetadataImage, PartitionImage
from ....proto.command_pb2 import Command, CommandResponse, CompleteReassignmentsCommand
from ....proto.identifiers import BrokerEpoch, BrokerId
from ....transport.cancellation import end_tasks
from ..streams.command_sender import CommandSender, Submit
from .log_reads import READ_AGAIN_SECONDS, LogReads, check_files

if TYPE_CHECKING:
    from ..partition import Partition

_LOOK_AGAIN_SECONDS: Final = 0.2


class MoveChecks:
    """One per broker. `sender.run` is its task."""

    def __init__(
        self,
        *,
        broker_id: BrokerId,
        broker_epoch: Callable[[], BrokerEpoch],
        image: Callable[[], MetadataImage],
        reads: LogReads,
        submit: Submit,
        random: Random,
    ) -> None:
        self._broker_id = broker_id
        self._image = image
        self._reads = reads
        self.sender: Final[CommandSender[Partition]] = CommandSender(
            self, submit=submit, broker_epoch=broker_epoch, random=random
        )
        self._fresh: set[Partition] = set()  # added by the current move, and empty at some time in this run
        self._checked: set[Partition] = set()  # among those with a task
        self._tasks: dict[Partition, asyncio.Task[None]] = {}
        self._is_stopped = False

    def applied(self, partition: Partition, image: PartitionImage) -> None:
        """Takes the new state of a replica's partition."""
        if self._broker_id not in image.adding_replicas:
            self._fresh.discard(partition)
        elif partition.log.log_end_offset == 0:
            self._fresh.add(partition)
        if not image.removing_replicas:
            self._checked.discard(partition)  # its task may still run when the next move begins
        if not image.removing_replicas or partition in self._tasks or self._is_stopped:
            return
        if self._awaited(partition) is not None:
            self._tasks[partition] = keep_running(partial(self._run, partition), name="move-check", subject=partition)

    def removed(self, partition: Partition) -> None:
        self._fresh.discard(partition)

    async def shutdown(self) -> None:
        """Ends the work. Returns when no thread reads any more."""
        self._is_stopped = True
        await end_tasks(*self._tasks.values())

    def _awaited(self, partition: Partition) -> PartitionImage | None:
        """Returns the state of the partition, if its move waits for a report from this replica."""
        image = self._image()
        partition_image = image.partition(partition.topic_id_partition.topic_id, partition.key[1])
        if partition_image is None or partition.closed is not None:
            return None
        target = set(partition_image.target_replicas)
        asked = target.intersection(partition_image.adding_replicas) or target
        return (
            partition_image
            if partition_image.removing_replicas and self._broker_id in asked and target <= set(partition_image.isr)
            else None
        )

    async def _run(self, partition: Partition) -> None:
        while self._awaited(partition) is not None:
            if partition in self._checked:
                self.sender.want(partition)
                await asyncio.sleep(_LOOK_AGAIN_SECONDS)
            elif (partition in self._fresh or await self._read(partition)) and check_files(partition.log):
                self._checked.add(partition)
            else:
                await asyncio.sleep(READ_AGAIN_SECONDS)
        self._checked.discard(partition)
        del self._tasks[partition]

    async def _read(self, partition: Partition) -> bool:
        return await self._reads.read(partition.log, lambda: self._awaited(partition) is not None)

    # -- the kind of command; its answer comes with the metadata

    def build(self, replicas: Sequence[Partition], broker_epoch: BrokerEpoch) -> tuple[Command, list[object]]:
        command = CompleteReassignmentsCommand(broker_id=self._broker_id, broker_epoch=broker_epoch)
        asked: list[object] = []
        for partition in replicas:
            partition_image = self._awaited(partition)
            log = partition.log
            if (
                partition_image is not None
                and partition in self._checked
                and not log.is_damaged
                and log.failure is None
            ):
                topic_id, number = partition.key
                command.partitions.add(
                    topic_id=topic_id, partition=number, partition_epoch=partition_image.partition_epoch
                )
                asked.append(partition)
        return Command(complete_reassignments=command), asked

    def answered(self, asked: list[object], response: CommandResponse) -> list[Partition]:
        return []
