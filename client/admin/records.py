"""The methods of Admin and AsyncAdmin that describe tiers, delete old records (KIP-107), and append to copies."""

import asyncio
from collections.abc import Iterable, Mapping
from typing import Final, Literal

from ...proto.broker_pb2 import (
    AppendCopyRequest,
    DeleteRecordsRequest,
    DeleteRecordsResponse,
    PartitionListOffsetsResponse,
)
from ...proto.errors import (
    ErrorCode,
    KafkaError,
    KafkaTimeoutError,
    MessageSizeTooLargeError,
    NodeNotReadyError,
    error_for,
)
from ...proto.identifiers import RECORD_BATCH_BYTES_MAX, USUAL_BATCH_BYTES_MAX, TopicId, TopicPartition
from ..config import CommonConfig
from ..consume.offset_lookup import ask_for_offsets
from ..network.backoff import client_backoff
from ..network.cluster_client import ClusterClient
from ..network.leader import with_leader
from ..structs import Partition, PartitionTiers

_WAIT_MS: Final = 3000
"""How long a leader waits for its followers. Short, so that a leader that hangs is noticed; the call is repeated."""
_CALL_MARGIN_MS: Final = 2000
_EARLIEST: Final = -2
_EARLIEST_LOCAL: Final = -4
_PIECE_BYTES: Final = 1024 * 1024
REASONS: Final = {
    ErrorCode.POLICY_VIOLATION: "the topic is compacted; records can be deleted only if cleanup.policy includes delete",
    ErrorCode.INVALID_TOPIC_EXCEPTION: "the records of an internal topic cannot be deleted",
    ErrorCode.OFFSET_OUT_OF_RANGE: "the offset is negative, or after the end of the partition",
    ErrorCode.REQUEST_TIMED_OUT: (
        "the leader has deleted the records, but a replica that is slow or down has not, and would bring them back if "
        "it were elected; try again when all replicas are running"
    ),
}
"""What the errors of DeleteRecords mean."""


class AsyncRecordAdmin:
    """A part of `AsyncAdmin`."""

    _config: CommonConfig

    def _client(self) -> ClusterClient:
        raise NotImplementedError

    async def describe_tiers(
        self, partitions: Iterable[Partition], *, within_ms: int | None = None
    ) -> dict[TopicPartition, PartitionTiers]:
        """Returns what partitions have on disk and in the bucket (KIP-405). Those of topics that are not tiered are
        left out.

        :param partitions: `TopicPartition` objects, or (topic, number) tuples
        :param within_ms: after this many milliseconds, return what is known, without the other partitions
        :raises KafkaTimeoutError: a partition has no leader, or does not exist; never with `within_ms`
        """
        cluster = self._client()
        wanted = {TopicPartition(*partition): _EARLIEST_LOCAL for partition in partitions}
        by_partition: dict[TopicPartition, PartitionTiers] = {}

        def take(partition: TopicPartition, response: PartitionListOffsetsResponse) -> None:
            if response.HasField("tiers"):
                tiers = response.tiers
                by_partition[partition] = PartitionTiers(
                    tiers.start_offset, response.offset, tiers.uploaded_end_offset, tiers.bucket_bytes
                )

        if wanted:
            topics = {partition.topic for partition in wanted}
            try:
                timeout_ms = await cluster.refresh_within(within_ms or self._config.request_timeout_ms, topics)
                await ask_for_offsets(cluster, wanted, 0, timeout_ms, take)
            except (KafkaTimeoutError, NodeNotReadyError) as error:
                if within_ms is None or not error.retriable:
                    raise
        return by_partition

    async def delete_records(
        self, records_to_delete: Mapping[Partition, int], timeout_ms: int | None = None
    ) -> dict[TopicPartition, int]:
        """Deletes the oldest records of partitions, and waits until all replicas that could lead have followed.

        After an error for one partition, the records of the others may have been deleted.

        :param records_to_delete: the first offset to keep in each partition, or -1 to delete all its records
        :param timeout_ms: how long the cluster may take, in milliseconds. The default is `request_timeout_ms`.
        :return: the new first offset of each partition
        :raises OffsetOutOfRangeError: an offset is after the end of its partition
        :raises PolicyViolationError: the topic's `cleanup.policy` is only `compact`
        :raises KafkaTimeoutError: a partition has no leader or does not exist, or a follower is slow
        """
        cluster = self._client()
        pending = {TopicPartition(*partition): offset for partition, offset in records_to_delete.items()}
        timeout_ms = self._config.request_timeout_ms if timeout_ms is None else timeout_ms
        deadline_ms = cluster.clock.monotonic_ms() + timeout_ms
        backoff = client_backoff(cluster.random)
        starts: dict[TopicPartition, int] = {}
        while pending:
            topics = {partition.topic for partition in pending}
            await cluster.refresh_within(deadline_ms - cluster.clock.monotonic_ms(), topics)
            reasons = await _ask_leaders(cluster, pending, min(timeout_ms, _WAIT_MS), starts)
            pending = {partition: offset for partition, offset in pending.items() if partition not in starts}
            if pending:
                first = min(pending)
                reason = f"{first}: {reasons.get(first, 'it has no leader, or does not exist')}"
                if cluster.clock.monotonic_ms() >= deadline_ms:
                    raise KafkaTimeoutError(reason)
                cluster.waits.failed("to delete records", reason)
                await asyncio.sleep(backoff.next_ms() / 1000)
        cluster.waits.ended("to delete records")
        return starts

    async def append_copy(
        self,
        partition: TopicPartition,
        topic_id: TopicId,
        expected_end: int,
        batches: bytes = b"",
        *,
        start_offset: int = 0,
        keep_records: bool = False,
    ) -> int:
        """Appends record batches of another log at their own offsets, and returns the committed end of the partition.

        The topic must have the setting `klamm.copy.of`, which it usually gets when it is created. A leader change may
        keep only the first batches: always go on from the end that is returned.

        :param partition: the `TopicPartition` to append to
        :param topic_id: the id of its topic in this cluster, as `Admin.describe_topics` returns it
        :param expected_end: the offset at which the partition must end, or nothing is appended. So a retry doubles
            nothing, and -1 only asks for the end.
        :param batches: complete batches of format v2, up to 128 MiB in all, with rising offsets and perhaps gaps. The
            first must not begin before `expected_end`.
        :param start_offset: if it is after `expected_end`, the records before it are deleted, and the partition goes on
            there. If it lies inside a batch, pass that batch in the same call: a later call could not append it.
        :param keep_records: the partition goes on at `start_offset`, but the records before it are not deleted
        :raises PolicyViolationError: the topic is not a copy
        :raises InvalidRecordError: a batch is incomplete or damaged, or its offset is too low; nothing was appended
        :raises ClusterAuthorizationFailedError: the user lacks Alter on the cluster
        :raises MessageSizeTooLargeError: `batches` is larger than 128 MiB
        """
        if len(batches) > RECORD_BATCH_BYTES_MAX:
            raise MessageSizeTooLargeError(f"{partition}: at most {RECORD_BATCH_BYTES_MAX} bytes can be copied at once")
        cluster = self._client()
        request = AppendCopyRequest(topic=partition.topic, topic_id=topic_id.bytes, partition=partition.partition)
        request.expected_end = expected_end
        request.start_offset = start_offset
        request.keep_records = keep_records
        request.timeout_ms = _WAIT_MS
        sent: AppendCopyRequest | list[AppendCopyRequest]
        if len(batches) <= USUAL_BATCH_BYTES_MAX:
            method = "AppendCopy"
            sent = request
            request.batches = batches
        else:
            await self.append_copy(partition, topic_id, -1)  # a stream that is refused may not learn the reason
            pieces = (batches[at : at + _PIECE_BYTES] for at in range(0, len(batches), _PIECE_BYTES))
            method = "AppendLargeCopy"
            sent = [request, *(AppendCopyRequest(piece=piece) for piece in pieces)]
            request.missing_bytes = len(batches)

        async def append(leader_id: int) -> int:
            response = await cluster.call_broker(leader_id, method, sent, _WAIT_MS + _CALL_MARGIN_MS, grows=True)
            return int(response.end_offset)

        return await with_leader(cluster, partition, append, self._config.request_timeout_ms)


async def _ask_leaders(
    cluster: ClusterClient, pending: Mapping[TopicPartition, int], wait_ms: int, starts: dict[TopicPartition, int]
) -> dict[TopicPartition, str]:
    """Adds the new first offsets to `starts`, and returns why other partitions must be tried again."""
    requests: dict[int, DeleteRecordsRequest] = {}
    for name, offset in pending.items():
        cluster.cache.check_allowed(name.topic)
        if (leader := cluster.cache.leader_of(name)) is not None:
            request = requests.setdefault(leader.broker_id, DeleteRecordsRequest(timeout_ms=wait_ms))
            request.partitions.add(topic=name.topic, partition=name.partition, before_offset=offset)
    calls = (
        cluster.call_broker(at, "DeleteRecords", request, wait_ms + _CALL_MARGIN_MS) for at, request in requests.items()
    )
    reasons: dict[TopicPartition, str] = {}
    for request, outcome in zip(requests.values(), await asyncio.gather(*calls, return_exceptions=True), strict=True):
        if isinstance(outcome, KafkaError) and outcome.retriable:
            reasons |= {TopicPartition(entry.topic, entry.partition): str(outcome) for entry in request.partitions}
        elif isinstance(outcome, BaseException):
            raise outcome
        else:
            reasons |= _take_response(outcome, starts)
    return reasons


def _take_response(response: DeleteRecordsResponse, starts: dict[TopicPartition, int]) -> dict[TopicPartition, str]:
    reasons = {}
    for entry in response.partitions:
        name = TopicPartition(entry.topic, entry.partition)
        code = ErrorCode.of(entry.error_code)
        if code is ErrorCode.NONE:
            starts[name] = entry.low_watermark
            continue
        reasons[name] = entry.error_message or REASONS.get(code, code.message)
        if not code.retriable:
            raise error_for(code, f"{name}: {reasons[name]}")
    return reasons


async def removal_marks(admin: AsyncRecordAdmin, partitions: Iterable[TopicPartition]) -> dict[TopicPartition, int]:
    """Returns, for each partition, the offset from which compaction has removed no tombstone or transaction marker.

    A partition is left out if its broker lost the replica while it answered.

    :raises KafkaTimeoutError: a partition has no leader, or does not exist
    """
    return await _marks(admin, partitions, "removed_below")


async def compaction_marks(admin: AsyncRecordAdmin, partitions: Iterable[TopicPartition]) -> dict[TopicPartition, int]:
    """Like `removal_marks`, but returns the offset from which no record has replaced an older one of its key yet."""
    return await _marks(admin, partitions, "cleaned_by")


async def _marks(
    admin: AsyncRecordAdmin, partitions: Iterable[TopicPartition], field: Literal["removed_below", "cleaned_by"]
) -> dict[TopicPartition, int]:
    cluster = admin._client()
    wanted = dict.fromkeys(partitions, _EARLIEST)
    marks: dict[TopicPartition, int] = {}

    def take(partition: TopicPartition, response: PartitionListOffsetsResponse) -> None:
        if response.HasField(field):
            marks[partition] = getattr(response, field)

    if wanted:
        topics = {partition.topic for partition in wanted}
        timeout_ms = await cluster.refresh_within(admin._config.request_timeout_ms, topics)
        await ask_for_offsets(cluster, wanted, 0, timeout_ms, take)
    return marks
