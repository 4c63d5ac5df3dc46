"""Keeps tombstones until the groups of their partition have read them (rule 41).

A compaction asks when it meets a tombstone whose time is over. Each replica asks for itself, and keeps no answer.
If a coordinator does not answer, all tombstones stay until the next compaction.
"""

import asyncio
from collections.abc import Callable
from typing import Final

from ...base.clock import Clock
from ...cluster.image import MetadataImage
from ...cluster.topic_names import is_internal_topic
from ...proto.errors import KafkaError
from ...proto.identifiers import TopicIdPartition
from ...proto.share_state_pb2 import ShareStateRequest
from ..log.partition_log import PartitionLog
from ..log.storage.compaction_progress import NO_LIMIT
from ..replication.coordinated_compaction import SlowestGroup
from ..replication.partitions import Partitions
from .state_requests import AskBroker, ask_coordinators, partition_request

_WATCH_SECONDS: Final = 30.0


class TombstoneHolds:
    """One per broker."""

    def __init__(
        self, partitions: Partitions, ask: AskBroker, image: Callable[[], MetadataImage], clock: Clock
    ) -> None:
        self._partitions = partitions
        self._ask = ask
        self._image = image
        self._clock = clock
        self._held: dict[TopicIdPartition, int] = {}  # the partitions that may have a notice, with `hold_ms`
        self._first_stored_since: Callable[[int], int] = lambda since_ms: since_ms

    def age_commits(self, first_stored_since: Callable[[int], int]) -> None:
        """Makes commits and records older than the clock says. Test clusters use this."""
        self._first_stored_since = first_stored_since

    async def passed_below(self, key: TopicIdPartition, hold_ms: int) -> int:
        """See `PassedBelow`. It also tells the replica of that group, for its notice."""
        partition = self._partitions.by_id(key)
        if partition is None:
            return 0
        if is_internal_topic(partition.topic):
            return NO_LIMIT
        since_ms = self._first_stored_since(max(self._clock.wall_ms() - hold_ms, 0))
        asked = partition_request(key, timestamp=since_ms, recent_offset=_recent_offset(partition.log, since_ms))
        request = ShareStateRequest(kind=ShareStateRequest.SLOWEST, partitions=[asked])
        if (responses := await ask_coordinators(self._ask, self._image(), request)) is None:
            return 0
        answers = (response.partitions[0] for response in responses)
        named = (said for said in answers if said.HasField("group_id"))
        groups = [SlowestGroup(said.start_offset, said.group_id, said.is_share_group) for said in named]
        slowest = min(groups, default=None)
        if partition.closed is None:
            partition.compaction.note_slowest_group(slowest)
            self._held[key] = hold_ms
        return NO_LIMIT if slowest is None else slowest.offset

    async def watch(self) -> None:
        """Ends the notices of groups that have caught up or are gone. The next compaction may be far away."""
        while True:
            await asyncio.sleep(_WATCH_SECONDS)
            for key, hold_ms in tuple(self._held.items()):
                partition = self._partitions.by_id(key)
                if partition is None or partition.closed is not None or partition.compaction.slowest_group is None:
                    del self._held[key]
                elif partition.compaction.is_held:
                    await self.passed_below(key, hold_ms)


def _recent_offset(log: PartitionLog, since_ms: int) -> int:
    """Returns where the first batch with a record from this time or later begins. It decodes no records."""
    try:
        first = log.offset_for_timestamp(since_ms, lambda header, *_: (header.max_timestamp, header.base_offset))
    except KafkaError:  # the log reports its damage itself, and any record may be recent
        return 0
    return log.log_end_offset if first is None else first[1]
