"""A forwarded append is repeated so that the leader recognizes it, and says when its outcome is unknown."""

import asyncio
from itertools import chain, count, repeat
from types import SimpleNamespace
from typing import Any
from uuid import uuid4

import pytest
from harness.record_batches import record_batch
from harness.virtual_loop import run_virtual
from klamm.base.timeouts import GrowingTimeouts
from klamm.broker.peers.appends import Appends
from klamm.proto.errors import ErrorCode, KafkaError
from klamm.proto.forwarding_pb2 import ForwardedRequest, ForwardedResponse
from klamm.proto.identifiers import TopicIdPartition
from klamm.proto.records.batch import check_batch

PARTITION = TopicIdPartition(uuid4(), 0)
NONE, LOST = ErrorCode.NONE, ErrorCode.NETWORK_EXCEPTION


class Leader:
    """Stands in for `Routing` and a link. It responds with these errors, and repeats the last."""

    def __init__(self, *errors: ErrorCode) -> None:
        self._errors = chain(errors, repeat(errors[-1]))
        self._producer_ids = count(100)
        self.seen: list[tuple[int, int]] = []  # producer id and sequence
        self.timeouts = GrowingTimeouts()
        self.appends = Appends(self, self._new_producer_id)  # type: ignore[arg-type]

    async def _new_producer_id(self) -> Any:
        return next(self._producer_ids)

    def topic_of(self, partition: TopicIdPartition) -> Any:
        return SimpleNamespace(name="jobs", topic_id=partition.topic_id)

    def to_leader(self, topic: str, partition: int) -> Leader:
        return self

    async def exchange(self, request: ForwardedRequest) -> ForwardedResponse:
        header = check_batch(request.append.batch)
        self.seen.append((header.producer_id, header.base_sequence))
        await asyncio.sleep(0)
        return ForwardedResponse(error_code=next(self._errors))

    async def append(self, timeout_ms: int = 1_000) -> ErrorCode:
        try:
            await self.appends.append(PARTITION, record_batch([b"a", b"b"]), timeout_ms)
        except KafkaError as error:
            return error.error_code
        return NONE

    def append_in_turn(self, *timeouts_ms: int) -> list[ErrorCode]:
        async def append(_: object) -> list[ErrorCode]:
            return [await self.append(timeout_ms) for timeout_ms in timeouts_ms]

        return run_virtual(append)


def test_a_retry_has_the_same_producer_and_sequence() -> None:
    leader = Leader(LOST, ErrorCode.NOT_LEADER_OR_FOLLOWER, NONE)
    assert leader.append_in_turn(1_000, 1_000) == [NONE, NONE]
    assert leader.seen == [(100, 0), (100, 0), (100, 0), (100, 2)]


def test_appends_at_the_same_time_have_producers_of_their_own() -> None:
    leader = Leader(NONE)

    async def append(_: object) -> None:
        await asyncio.gather(leader.append(), leader.append())

    run_virtual(append)
    assert leader.seen == [(100, 0), (101, 0)]


def test_a_producer_whose_batch_may_still_arrive_is_not_used_again() -> None:
    leader = Leader(LOST, NONE)
    assert leader.append_in_turn(5, 1_000) == [ErrorCode.REQUEST_TIMED_OUT, NONE]
    assert leader.seen == [(100, 0), (101, 0)]


def test_a_log_that_has_lost_the_earlier_batch_gets_a_new_producer() -> None:
    leader = Leader(NONE, ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, NONE)
    assert leader.append_in_turn(1_000, 1_000) == [NONE, NONE]
    assert leader.seen == [(100, 0), (100, 2), (101, 0)]


@pytest.mark.parametrize(
    ("errors", "reported"),
    [
        ([ErrorCode.NOT_ENOUGH_REPLICAS], ErrorCode.NOT_ENOUGH_REPLICAS),
        ([ErrorCode.MESSAGE_TOO_LARGE], ErrorCode.MESSAGE_TOO_LARGE),
        ([LOST, ErrorCode.NOT_ENOUGH_REPLICAS], ErrorCode.REQUEST_TIMED_OUT),
        ([LOST, ErrorCode.MESSAGE_TOO_LARGE], ErrorCode.REQUEST_TIMED_OUT),
        ([ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND], ErrorCode.REQUEST_TIMED_OUT),
    ],
)
def test_a_refusal_is_reported_only_if_nothing_was_written(errors: list[ErrorCode], reported: ErrorCode) -> None:
    assert Leader(*errors).append_in_turn(1_000) == [reported]
