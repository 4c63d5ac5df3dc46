"""Asks the leaders of partitions for offsets: the earliest, the latest, or the first at or after a time."""

import asyncio
from collections.abc import Callable, Collection, Mapping

from ...proto.broker_pb2 import (
    ListOffsetsRequest,
    ListOffsetsResponse,
    PartitionListOffsetsRequest,
    PartitionListOffsetsResponse,
)
from ...proto.errors import ErrorCode, IllegalStateError, KafkaError, KafkaTimeoutError, RequestTimedOutError, error_for
from ...proto.identifiers import NONE_ID, TopicPartition
from ..network.backoff import client_backoff
from ..network.cluster_client import ClusterClient
from ..network.transport import is_refusal
from ..structs import OffsetAndTimestamp

type OnFound = Callable[[TopicPartition, OffsetAndTimestamp | None], None]
type OnResponse = Callable[[TopicPartition, PartitionListOffsetsResponse], None]
_CALL_TIMEOUT_MS = 2000
"""Short at first, so that another broker is asked if a leader hangs. A leader may also need longer, to search the
records of many partitions, so the timeout doubles after the second attempt.
"""


async def look_up_offsets(
    cluster: ClusterClient,
    timestamps: Mapping[TopicPartition, int],
    *,
    isolation_level: int,
    timeout_ms: float,
    on_found: OnFound,
) -> None:
    """Looks up the offset of each partition and passes it to `on_found`, or None if there is no such record. Retries if
    leaders move.

    :raises KafkaTimeoutError: some offsets could not be found in time
    :raises KafkaError: a retry would not help
    """

    def take(partition: TopicPartition, response: PartitionListOffsetsResponse) -> None:
        epoch = response.leader_epoch if response.leader_epoch >= 0 else None
        offset = OffsetAndTimestamp(response.offset, response.timestamp, epoch)
        on_found(partition, None if response.offset < 0 else offset)

    await ask_for_offsets(cluster, timestamps, isolation_level, timeout_ms, take)


async def ask_for_offsets(
    cluster: ClusterClient,
    timestamps: Mapping[TopicPartition, int],
    isolation_level: int,
    timeout_ms: float,
    on_response: OnResponse,
) -> None:
    """Asks the leaders for offsets as `look_up_offsets` does, but passes on the responses as they are."""
    deadline_ms = cluster.clock.monotonic_ms() + timeout_ms
    backoff = client_backoff(cluster.random)
    pending = dict(timestamps)
    reason = ""
    call_ms = float(_CALL_TIMEOUT_MS)
    hangs = False
    while pending:
        by_leader: dict[int, list[TopicPartition]] = {}
        for topic_partition in pending:
            leader = cluster.cache.leader_of(topic_partition)
            if leader is not None:
                by_leader.setdefault(leader.broker_id, []).append(topic_partition)
        remaining_ms = deadline_ms - cluster.clock.monotonic_ms()
        if remaining_ms <= 0:
            names = ", ".join(map(str, sorted(pending)))
            raise KafkaTimeoutError(
                f"could not look up offsets of {names} within {timeout_ms:g} ms{': ' if reason else ''}{reason}"
            )
        outcomes = await asyncio.gather(
            *(
                _ask(cluster, broker_id, partitions, pending, isolation_level, min(remaining_ms, call_ms))
                for broker_id, partitions in by_leader.items()
            ),
            return_exceptions=True,
        )
        timed_out = any(isinstance(outcome, RequestTimedOutError) for outcome in outcomes)
        call_ms = call_ms * 2 if timed_out and hangs else call_ms
        hangs = timed_out
        for outcome in outcomes:
            if isinstance(outcome, KafkaError) and not is_refusal(outcome):
                reason = str(outcome)
            elif isinstance(outcome, BaseException):
                raise outcome
            else:
                reason = _take_responses(cluster, outcome.partitions, pending, on_response) or reason
        if pending:
            await _before_retry(cluster, pending, min(backoff.next_ms(), max(1.0, remaining_ms)))
            if not any(map(cluster.cache.leader_of, pending)):  # the other partitions get their answers first
                for topic_partition in pending:
                    cluster.cache.check_allowed(topic_partition.topic)
            cluster.waits.failed("to look up offsets", reason or f"{min(pending)} has no leader")
    if timestamps:
        cluster.waits.ended("to look up offsets")


async def _ask(
    cluster: ClusterClient,
    broker_id: int,
    partitions: Collection[TopicPartition],
    timestamps: Mapping[TopicPartition, int],
    isolation_level: int,
    timeout_ms: float,
) -> ListOffsetsResponse:
    request = ListOffsetsRequest(isolation_level=isolation_level)  # type: ignore[arg-type]
    for topic_partition in partitions:
        leader = cluster.cache.leader_of(topic_partition)
        request.partitions.append(
            PartitionListOffsetsRequest(
                topic=topic_partition.topic,
                partition=topic_partition.partition,
                current_leader_epoch=NONE_ID if leader is None else leader.epoch,
                timestamp=timestamps[topic_partition],
            )
        )
    response: ListOffsetsResponse = await cluster.call_broker(broker_id, "ListOffsets", request, timeout_ms)
    return response


def _take_responses(
    cluster: ClusterClient,
    responses: Collection[PartitionListOffsetsResponse],
    pending: dict[TopicPartition, int],
    on_response: OnResponse,
) -> str:
    reason = ""
    for response in responses:
        topic_partition = TopicPartition(response.topic, response.partition)
        if topic_partition not in pending:
            continue
        code = ErrorCode.of(response.error_code)
        if code is ErrorCode.NONE:
            del pending[topic_partition]
            on_response(topic_partition, response)
        elif code.retriable:
            reason = f"{topic_partition}: {response.error_message or code.message}"
            if response.HasField("current_leader"):
                cluster.cache.note_leader(topic_partition, response.current_leader)
        else:
            raise error_for(code, f"{topic_partition}: {response.error_message or code.message}")
    return reason


async def _before_retry(cluster: ClusterClient, pending: Collection[TopicPartition], wait_ms: float) -> None:
    await asyncio.sleep(wait_ms / 1000)
    try:
        await cluster.refresh({topic_partition.topic for topic_partition in pending})
    except IllegalStateError:
        raise  # another thread or task has closed the client
    except KafkaError:
        pass  # `refresh` has logged it
