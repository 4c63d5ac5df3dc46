"""The call of the gRPC service Broker with which a backup gets its cut. The rules are in `cuts/`."""

from collections.abc import Awaitable, Callable
from typing import Final, override

from ...cluster.security.acls import Operation, ResourceType
from ...cluster.topic_names import is_internal_topic
from ...node.process.time_slice import TimeSlice
from ...proto.cuts_pb2 import TakeCutRequest, TakeCutResponse
from ...proto.errors import KafkaError
from .admin import AdminCalls
from .errors import Context, abort_with, abort_without

_TIMEOUT_MS_MAX: Final = 60_000


type TakeCut = Callable[[int], Awaitable[TakeCutResponse]]
"""Takes the time limit in milliseconds."""


class CutCalls(AdminCalls):
    """A part of `service.BrokerService`."""

    _take_cut: TakeCut
    """`BackupCuts.take`. The broker sets it."""

    @override
    async def TakeCut(self, request: TakeCutRequest, context: Context) -> TakeCutResponse:
        client = self._parts.seen_by(context)
        if not client.allows(Operation.DESCRIBE, ResourceType.CLUSTER):
            await abort_without(context, Operation.DESCRIBE)
        try:
            cut = await self._take_cut(min(request.timeout_ms, _TIMEOUT_MS_MAX))
        except KafkaError as error:
            await abort_with(context, error)
        sees_topic = client.permissions.sees_topic
        sees_group = client.permissions.sees_group
        if sees_topic is None or sees_group is None:
            return cut

        visible = TakeCutResponse(broker_id=cut.broker_id)
        topic_ids = set()
        time_slice = TimeSlice()
        for name, topic in self._image().topics.items():
            if sees_topic(name):
                topic_ids.add(topic.topic_id.bytes)
            elif not is_internal_topic(name):
                visible.hidden_topics += 1
            await time_slice.pause()
        visible.partitions.extend(log for log in cut.partitions if log.topic_id in topic_ids)
        for group in cut.groups:
            if sees_group(group.group_id):
                offsets = [offset for offset in group.offsets if offset.topic_id in topic_ids]
                visible.groups.add(group_id=group.group_id, offsets=offsets)
            else:
                visible.hidden_groups += 1
            await time_slice.pause()
        return visible
