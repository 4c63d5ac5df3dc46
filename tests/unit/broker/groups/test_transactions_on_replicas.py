"""Offsets in transactions over the real replicas of a broker, where they differ from the model of the other tests."""

import asyncio
from collections.abc import Sequence
from pathlib import Path

import pytest
from harness.coordinator import commit_request, end_marker, fetch_request, transactional
from harness.kafka_listener import OneBroker
from klamm.broker.replication.transactions.verification import VerificationRequest
from klamm.cluster.topic_names import OFFSETS_TOPIC
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import LeaderEpoch, TopicPartition

NONE = ErrorCode.NONE


class Coordinator:
    """Answers for the coordinator of all transactions."""

    def __init__(self) -> None:
        self.questions: list[VerificationRequest] = []
        self.response = NONE

    async def check(self, question: VerificationRequest) -> Sequence[ErrorCode]:
        self.questions.append(question)
        return [self.response] * len(question.partitions)


@pytest.mark.rules("T14")
async def test_a_late_marker_of_protocol_1_decides_on_no_offsets_of_the_next_transaction(tmp_path: Path) -> None:
    broker = OneBroker(tmp_path, verifier=Coordinator())
    groups = broker.groups
    await broker.create_topic("t")
    await broker.create_topic(OFFSETS_TOPIC)
    await asyncio.gather(*groups._loads.values())

    async def commit(offset: int) -> None:
        result = await groups.commit_transaction_offsets(transactional(commit_request("g", {("t", 0): offset})))
        assert result.errors == (NONE,)

    async def shown() -> tuple[int | None, ErrorCode]:
        result = await groups.fetch_offsets(fetch_request("g", ("t", 0), require_stable=True))
        return result.offsets[0].offset, result.offsets[0].error

    first, second = (end_marker(epoch=0)._replace(decision=number) for number in (5, 8))
    await commit(1)
    assert await groups.end_transaction(0, first, 1) is NONE
    await commit(2)
    assert await groups.end_transaction(0, first, 1) is NONE
    assert await shown() == (None, ErrorCode.UNSTABLE_OFFSET_COMMIT)
    replica = broker.replica_manager.partitions.get(OFFSETS_TOPIC, 0)
    assert replica is not None and replica.leader_epoch is not None
    other = LeaderEpoch(replica.leader_epoch + 1)
    assert await groups.end_transaction(0, second, 1, other) is ErrorCode.NOT_LEADER_OR_FOLLOWER
    assert await groups.end_transaction(0, second, 1, replica.leader_epoch) is NONE
    assert await shown() == (2, NONE)
    await broker.stop()
    assert broker.failures == []


async def test_a_producer_commits_offsets_in_one_transaction_after_another(tmp_path: Path) -> None:
    coordinator = Coordinator()
    broker = OneBroker(tmp_path, verifier=coordinator)
    groups = broker.groups
    await broker.create_topic("t")
    await broker.create_topic(OFFSETS_TOPIC)
    await asyncio.gather(*groups._loads.values())

    async def commit(offset: int, epoch: int) -> ErrorCode:
        request = transactional(commit_request("g", {("t", 0): offset}), epoch=epoch)
        (error,) = (await groups.commit_transaction_offsets(request)).errors
        return error

    async def shown() -> tuple[int | None, ErrorCode]:
        result = await groups.fetch_offsets(fetch_request("g", ("t", 0), require_stable=True))
        return result.offsets[0].offset, result.offsets[0].error

    for epoch in (0, 1):
        # Every batch has sequence 0, and none counts as the repetition of another.
        assert [await commit(10 * epoch + number, epoch) for number in range(3)] == [NONE] * 3
        assert await shown() == (None, ErrorCode.UNSTABLE_OFFSET_COMMIT)
        for _ in range(2):
            assert await groups.end_transaction(0, end_marker(epoch=epoch + 1), 2) is NONE
            assert await shown() == (10 * epoch + 2, NONE)
    assert [(question.producer_epoch, question.partitions) for question in coordinator.questions] == [
        (epoch, (TopicPartition(OFFSETS_TOPIC, 0),)) for epoch in (0, 1)
    ]
    assert await commit(99, 1) is ErrorCode.INVALID_PRODUCER_EPOCH
    coordinator.response = ErrorCode.INVALID_TXN_STATE
    assert await commit(99, 2) is ErrorCode.TRANSACTION_ABORTABLE
    assert await shown() == (12, NONE)
    replica = broker.replica_manager.partitions.get(OFFSETS_TOPIC, 0)
    assert replica is not None
    assert replica.log.log_end_offset == 2 * (3 + 1)
    await broker.stop()
    assert broker.failures == []
