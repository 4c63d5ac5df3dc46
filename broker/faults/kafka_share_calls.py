"""Wraps ShareFetch and ShareAcknowledge requests for fault injection.

A request lists only the changes to its share session, and the session's epoch must advance even if partitions fail. So
a request of which a fault refuses some partitions is still handled, without their acknowledgements.
"""

from collections.abc import Awaitable, Callable, Iterator
from dataclasses import replace
from datetime import timedelta
from itertools import groupby
from typing import Any, Final, override

from ...faults.fault_rule import FaultRule
from ...faults.seen_request import SeenPartition, SeenRequest
from ..kafka.route import Route
from .kafka_message_call import MessageCall
from .kafka_tree import TopicNames, empty_response, merged, only
from .seen_parts import error_name, first_error

SHARE_APIS: Final = frozenset({"share_fetch", "share_acknowledge"})
_OUTCOMES: Final = dict(enumerate(("gap", "accept", "release", "reject", "renew")))
_OPENS = 0
_CLOSES = -1

type Sessions = dict[tuple[str, str], set[tuple[Any, int]]]
"""The topic ids and partition numbers in the share sessions of one connection, by group and member."""


class ShareCall(MessageCall):
    """A ShareFetch is about all partitions of its session."""

    def __init__(
        self, route: Route, request: Any, handle: Callable[[Any], Any], names: TopicNames, sessions: Sessions
    ) -> None:
        self._is_fetch = route.api.name == "share_fetch"
        self._as_sent = request
        super().__init__(route, self._with_session(request, sessions), handle, names)

    def _with_session(self, request: Any, sessions: Sessions) -> Any:
        key = (request.group_id, request.member_id)
        epoch = request.share_session_epoch
        if epoch in (_OPENS, _CLOSES):
            sessions.pop(key, None)
        if not self._is_fetch or epoch == _CLOSES:
            return request
        listed = {
            (topic.topic_id, partition.partition_index) for topic in request.topics for partition in topic.partitions
        }
        session = sessions.setdefault(key, set())
        session |= listed
        session -= {(topic.topic_id, number) for topic in request.forgotten_topics_data for number in topic.partitions}
        topic_class = request.__dataclass_fields__["topics"].type.__args__[0]
        partition_class = topic_class.__dataclass_fields__["partitions"].type.__args__[0]
        others = (
            topic_class(topic_id=topic, partitions=(partition_class(partition_index=at, acknowledgement_batches=()),))
            for topic, at in sorted(session - listed, key=str)
        )
        return replace(request, topics=(*request.topics, *others))

    @override
    def fields(self) -> dict[str, Any]:
        partitions = tuple(
            SeenPartition(topic=part.topic, partition=part.partition, acknowledged=tuple(_acknowledged(part.entity)))
            for part in self._parts
            if part.topic is not None and part.partition is not None
        )
        return super().fields() | {"partitions": partitions}

    @override
    def start(self) -> Awaitable[bytes]:
        return self._encoded(self._handle(self._as_sent))

    @override
    def can_fail(self, rule: FaultRule) -> bool:
        return rule.fails_whole_response or bool(self._request.topics)

    @override
    def refuse(self, rule: FaultRule) -> Awaitable[bytes]:
        if rule.fails_whole_response:
            return self._encoded(self._failed(empty_response(self._kind, self._request), rule))

        def spared(topic: Any) -> Any:
            name = self._names.get(topic.topic_id, "")
            partitions = (
                replace(partition, acknowledgement_batches=())
                if rule.fails(name, partition.partition_index)
                else partition
                for partition in topic.partitions
            )
            return replace(topic, partitions=tuple(partitions))

        rest = replace(self._as_sent, topics=tuple(map(spared, self._as_sent.topics)))
        if self._is_fetch:  # it acquires nothing, as with a renewal
            rest = replace(rest, max_records=0, batch_size=0, max_bytes=0, min_bytes=0, max_wait=timedelta(0))
        return self._encoded(self._fail_result(self._encoded(self._handle(rest)), rule))

    @override
    def with_error(self, response: bytes, rule: FaultRule) -> bytes:
        """Returns the response with the error, also for selected partitions that it did not list."""
        message = self._decode(response)
        selected = only(self._request, self._names, rule.fails)
        if rule.fails_whole_response:
            return self._encode(self._failed(message, rule))
        if message.error_code or selected is None:
            return response
        kept = (replace(topic, partitions=tuple(self._kept(topic, rule))) for topic in message.responses)
        message = replace(message, responses=tuple(topic for topic in kept if topic.partitions))
        failed = self._failed(empty_response(self._kind, selected), rule)
        if self._is_fetch:
            failed = replace(failed, responses=tuple(map(self._with_failed_acknowledgements, failed.responses)))
        return self._encode(merged(message, failed, self._names))

    def _kept(self, topic: Any, rule: FaultRule) -> Iterator[Any]:
        name = self._names.get(topic.topic_id, "")
        return (partition for partition in topic.partitions if not rule.fails(name, partition.partition_index))

    def _with_failed_acknowledgements(self, topic: Any) -> Any:
        asked = (
            partition
            for sent_topic in self._as_sent.topics
            if sent_topic.topic_id == topic.topic_id
            for partition in sent_topic.partitions
        )
        numbers = {partition.partition_index for partition in asked if partition.acknowledgement_batches}
        partitions = (
            replace(
                partition, acknowledge_error_code=partition.error_code if partition.partition_index in numbers else 0
            )
            for partition in topic.partitions
        )
        return replace(topic, partitions=tuple(partitions))

    @override
    def describe(self, request: SeenRequest, response: bytes) -> SeenRequest:
        message = self._decode(response)
        results = {
            (self._names.get(topic.topic_id, ""), partition.partition_index): partition
            for topic in message.responses
            for partition in topic.partitions
        }
        partitions = tuple(
            _answered(partition, results.get((partition.topic, partition.partition)))
            for partition in request.partitions
        )
        return replace(request, partitions=partitions, error=error_name(message.error_code) or first_error(partitions))


def _acknowledged(partition: Any) -> Iterator[tuple[int, int, str]]:
    """Yields the first offset, last offset and outcome of each acknowledged range.

    A batch has one type for all its offsets, or one for each.
    """
    for batch in partition.acknowledgement_batches:
        first = batch.first_offset
        for number, same in groupby(batch.acknowledge_types):
            last = batch.last_offset if len(batch.acknowledge_types) == 1 else first + len(list(same)) - 1
            yield first, last, _OUTCOMES.get(number, str(number))
            first = last + 1


def _answered(asked: SeenPartition, result: Any) -> SeenPartition:
    if result is None:
        return asked
    acquired = getattr(result, "acquired_records", ())
    return replace(
        asked,
        error=error_name(result.error_code or getattr(result, "acknowledge_error_code", 0)),
        offset=acquired[0].first_offset if acquired else None,
        records=sum(span.last_offset - span.first_offset + 1 for span in acquired),
    )
