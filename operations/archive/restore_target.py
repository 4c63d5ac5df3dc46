"""Decides what a restore does with a topic that the cluster already has. Nothing is changed here.

    the cluster's topic                     the restore
    never had records                       fills it
    was left by an interrupted restore      continues at its end
    has the records of the backup           leaves it alone
    has other, more or fewer records        is refused

The schema registry's topic may have more records than the backup, because the registry keeps running.
"""

from collections.abc import Iterable
from enum import Enum, auto
from typing import Final

from ...client.admin import AsyncAdmin
from ...client.async_consumer import AsyncConsumer
from ...client.structs import EARLIEST, LATEST, SCHEMAS_TOPIC, TopicInfo
from ...proto.copies import COPY_OF, earlier_topic_ids
from ...proto.errors import KafkaConfigurationError, KafkaError
from ...proto.identifiers import TopicPartition
from .comparison import content_of
from .copied import Copied
from .reader import read_range
from .saved_topic import SavedTopic
from .settings import read_topic_settings

_COMPARED_OFFSETS: Final = 10_000
"""This many offsets at the end of each partition are compared with the backup."""


class TargetState(Enum):
    """How a restore finds a topic in the cluster."""

    MISSING = auto()
    EMPTY = auto()
    INTERRUPTED = auto()
    COMPLETE = auto()


async def examine_target(
    saved: SavedTopic, target: TopicInfo | None, admin: AsyncAdmin, consumer: AsyncConsumer
) -> TargetState:
    """Compares a saved topic with `target`, the cluster's topic of that name.

    :raises KafkaConfigurationError: it has other, more or fewer records than the backup, or other partitions
    """
    if target is None:
        return TargetState.MISSING
    if len(target.partitions) != len(saved.offsets):
        raise refusal(saved, f"with {len(target.partitions)} partitions, but the backup has {len(saved.offsets)}")
    end_offsets = await offsets_at(admin, saved.offsets, LATEST)
    return await _Comparison(saved, target, end_offsets, admin, consumer).decide()


def refusal(saved: SavedTopic, why: str) -> KafkaConfigurationError:
    """Returns the error for a topic that is in the way. `why` continues the words "the topic exists"."""
    return KafkaConfigurationError(f"the topic {saved.name} exists {why}; delete it first, or leave it out")


async def offsets_at(
    admin: AsyncAdmin, partitions: Iterable[TopicPartition], timestamp: int
) -> dict[TopicPartition, int]:
    """Returns the start of each partition for `EARLIEST`, or its end for `LATEST`."""
    offsets = await admin.list_offsets(dict.fromkeys(partitions, timestamp))
    return {partition: entry.offset if entry else 0 for partition, entry in offsets.items()}


class _Comparison:
    """A saved topic, and a topic of the cluster with the same name and partitions."""

    def __init__(
        self,
        saved: SavedTopic,
        target: TopicInfo,
        end_offsets: dict[TopicPartition, int],
        admin: AsyncAdmin,
        consumer: AsyncConsumer,
    ) -> None:
        self._saved = saved
        self._target = target
        self._target_ends = end_offsets
        self._admin = admin
        self._consumer = consumer
        self._saved_ends = {partition: offsets.stop for partition, offsets in saved.offsets.items()}
        self._is_same_topic = str(target.topic_id) == saved.topic_id

    async def decide(self) -> TargetState:
        settings = await read_topic_settings(self._admin, self._target.name)
        if source_name := settings.get(COPY_OF):
            await self._check_resumable(source_name)
            return TargetState.INTERRUPTED
        if any(self._target_ends.values()):
            await self._check_complete()
            return TargetState.COMPLETE
        # A topic that was created again needs the note of a restore, even if the backup has no records.
        was_restored = self._saved.topic_id in earlier_topic_ids(str(self._target.topic_id), settings)
        if (self._is_same_topic or was_restored) and not any(self._saved_ends.values()):
            return TargetState.COMPLETE
        return TargetState.EMPTY

    async def _check_resumable(self, source_name: str) -> None:
        if source_name != self._saved.source_name or await self._has_other_records():
            raise refusal(self._saved, f"as a copy of something else ({source_name})")
        # A copy has no retention, so the interrupted restore has left these records out.
        starts = await offsets_at(self._admin, self._saved.offsets, EARLIEST)
        if any(starts[partition] > offsets.start for partition, offsets in self._saved.offsets.items()):
            raise refusal(self._saved, "without the oldest records of the backup, which cannot be added")

    async def _check_complete(self) -> None:
        if self._saved.has_schemas:
            await self._check_schemas()
        elif self._target.name == SCHEMAS_TOPIC:
            return  # the backup has no schemas, so those of the cluster cannot conflict with it
        elif await self._has_other_records():
            raise refusal(self._saved, "and has other records")
        if self._is_shorter():
            why = "and lacks the newest records of the backup, which cannot be added at their offsets"
            raise refusal(self._saved, why)

    async def _check_schemas(self) -> None:
        matches = await self._count_matching_records()
        # Compaction may have left nothing to compare. Then only the topic id shows that this is the same registry.
        if matches is None or (matches == 0 and not self._is_same_topic):
            raise KafkaConfigurationError(
                f"the schema registry of this cluster has other schemas or settings (topic {self._target.name}), so "
                "the ids in the backup's records may mean something else here. Restore into a cluster with a new "
                "registry, or use --without-schemas"
            )

    def _is_shorter(self) -> bool:
        return any(self._target_ends[partition] < saved_end for partition, saved_end in self._saved_ends.items())

    def _is_longer(self) -> bool:
        return any(self._target_ends[partition] > saved_end for partition, saved_end in self._saved_ends.items())

    async def _has_other_records(self) -> bool:
        return self._is_longer() or await self._count_matching_records() is None

    async def _count_matching_records(self) -> int | None:
        """Looks up the target's last records, or all its schemas, in the backup.

        Returns how many were compared, or None if the backup lacks one of them or has it with other content.
        """
        total = 0
        report = Copied()
        for partition in self._saved_ends:
            matches = await self._count_matching_in(partition, report)
            if matches is None:
                return None
            total += matches
        if report.skipped:
            raise KafkaError(f"{self._target.name} cannot be compared with the backup: {report.skipped[0]}")
        return total

    async def _count_matching_in(self, partition: TopicPartition, report: Copied) -> int | None:
        end = min(self._target_ends[partition], self._saved_ends[partition])
        start = 0 if self._saved.has_schemas else max(0, end - _COMPARED_OFFSETS)
        damaged_ranges = [
            range(damage.first_offset, damage.end_offset or end)
            for damage in self._saved.damage
            if damage.partition == partition.partition
        ]
        saved_records = self._saved.files[partition].records(since=start)
        starts = {partition: start} if end else {}
        matches = 0
        async for record in read_range(self._admin, self._consumer, self._target, starts, {partition: end}, report):
            if any(record.offset in offsets for offsets in damaged_ranges):
                continue
            saved_record = next((saved for saved in saved_records if saved.offset >= record.offset), None)
            if saved_record is None or content_of(saved_record) != content_of(record):
                return None
            matches += 1
        return matches
