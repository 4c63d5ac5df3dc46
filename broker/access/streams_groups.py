"""Checks a client's permissions on streams groups (KIP-1071).

A member needs READ on the group and DESCRIBE on all topics of the topology. The broker creates missing internal topics
in the name of the member whose heartbeat finds them missing, so with its permissions and within its quota.
"""

from collections.abc import Collection, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from ...cluster.security.acls import Operation
from ...proto.command_pb2 import Command, CreatableTopic, CreateTopicsCommand
from ...proto.errors import ErrorCode
from ...proto.identifiers import ENTRIES_PER_COMMAND_MAX, NONE_ID
from ..groups.streams.request import DescribedStreamsGroup, StatusCode, StreamsHeartbeatRequest, StreamsHeartbeatResult
from ..groups.streams.topology import InternalTopic

if TYPE_CHECKING:
    from .view import ClientView

_TOPIC: Final = ErrorCode.TOPIC_AUTHORIZATION_FAILED
_CREATION_TIMEOUT_MS: Final = 2_000
"""The response waits for this long at most. The next heartbeat tries again."""
_FAILURES_SHOWN: Final = 3
_FAILURE_LENGTH_MAX: Final = 500


class ClientStreamsGroups:
    """Has the methods of `GroupCoordinator` for streams groups."""

    def __init__(self, view: ClientView) -> None:
        self._view = view
        self._client = view.permissions

    async def heartbeat(self, request: StreamsHeartbeatRequest) -> StreamsHeartbeatResult:
        refusal = self._refusal(Operation.READ, request.group_id)
        if refusal is not None:
            return StreamsHeartbeatResult(*refusal)
        if request.topology is not None and not self._sees_all(request.topology.topic_names):
            return StreamsHeartbeatResult(_TOPIC, _TOPIC.message)
        request = replace(request, user=self._client.identity.owner)
        result = await self._view.broker.groups.streams_group_heartbeat(request)
        # Only a join names the topics, and any client with READ on the group can send the heartbeats of a member.
        if (result.statuses or result.endpoints) and not self._sees_all(result.topic_names):
            return StreamsHeartbeatResult(_TOPIC, _TOPIC.message)
        if result.uneven_merge is not None:
            self._view.watch.merged_unevenly(request.group_id, result.uneven_merge)
        failures = await self._create(result.topics_to_create) if result.topics_to_create else None
        return _with_failures(result, failures) if failures else result

    async def describe(self, group_ids: Sequence[str]) -> list[DescribedStreamsGroup]:
        """Describes streams groups. A group is shown only to those who may see all topics of its topology."""
        refused = {
            group_id: refusal for group_id in group_ids if (refusal := self._refusal(Operation.DESCRIBE, group_id))
        }
        allowed = [group_id for group_id in group_ids if group_id not in refused]
        described = {group.group_id: group for group in await self._view.broker.groups.streams_group_describe(allowed)}
        for group_id, group in described.items():
            if group.topology is not None and not self._sees_all(group.topology.topic_names):
                refused[group_id] = _TOPIC, _TOPIC.message
        return [
            DescribedStreamsGroup(group_id, *refused[group_id]) if group_id in refused else described[group_id]
            for group_id in group_ids
        ]

    def _refusal(self, operation: Operation, group_id: str) -> tuple[ErrorCode, str] | None:
        if error := self._client.group_error(operation, group_id):
            return error, error.message
        return None

    def _sees_all(self, names: Collection[str]) -> bool:
        return self._client.is_free or len(self._client.topics(Operation.DESCRIBE, names)) == len(names)

    async def _create(self, topics: Sequence[InternalTopic]) -> list[str]:
        """Returns what went wrong. Another member may have been faster."""
        creatable = [
            CreatableTopic(
                name=topic.name,
                num_partitions=topic.partitions,
                replication_factor=topic.replication_factor if topic.replication_factor > 0 else NONE_ID,
                configs=dict(topic.configs),
            )
            for topic in topics[:ENTRIES_PER_COMMAND_MAX]
        ]
        command = Command(create_topics=CreateTopicsCommand(topics=creatable), refuses_excess=True)
        response = await self._view.commands.submit(command, _CREATION_TIMEOUT_MS)
        if response.error_code:
            return [response.error_message or ErrorCode.of(response.error_code).message]
        return [
            f"{topic.name}: {topic.error_message or ErrorCode.of(topic.error_code).message}"
            for topic in response.create_topics.topics
            if topic.error_code not in (ErrorCode.NONE, ErrorCode.TOPIC_ALREADY_EXISTS)
        ]


def _with_failures(result: StreamsHeartbeatResult, failures: Sequence[str]) -> StreamsHeartbeatResult:
    """Adds the reasons why topics could not be created to the result, so that the member logs them.

    Each heartbeat is another attempt, so the next one need not come soon.
    """
    reasons = "; ".join(failure[:_FAILURE_LENGTH_MAX] for failure in failures[:_FAILURES_SHOWN])
    statuses = tuple(
        status._replace(detail=f"{status.detail} Creation failed: {reasons}")
        if status.code is StatusCode.MISSING_INTERNAL_TOPICS
        else status
        for status in result.statuses
    )
    return replace(result, statuses=statuses, heartbeat_interval_ms=result.configured_interval_ms)
