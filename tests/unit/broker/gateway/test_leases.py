"""What becomes of acquired records that are no jobs, and of acknowledgements beside one that is refused."""

import asyncio
from collections.abc import Mapping, Sequence
from types import SimpleNamespace
from typing import Any
from uuid import uuid4

from harness.strange_batches import batch, record
from klamm.broker.gateway.leases import Leases
from klamm.broker.peers.decoding import BatchCache
from klamm.broker.shares.delivery import Acknowledgement, AcknowledgeType, AcquiredRange, Acquisition
from klamm.cluster.group_settings import GroupSettings
from klamm.proto import records_pb2
from klamm.proto.errors import ErrorCode
from klamm.proto.forwarding_pb2 import ForwardedRequest, ForwardedResponse
from klamm.proto.identifiers import TopicIdPartition

PARTITION = TopicIdPartition(uuid4(), 0)
EXPIRED, FINISHED = 7, 3


class FakeMember:
    """Delivers offsets 0 to 5 of one batch, and does not hold `EXPIRED`."""

    is_closed, group_id, settings = False, "group", GroupSettings.resolve({}, {})

    def __init__(self, data: bytes = b"") -> None:
        self._data = data
        self.applied: list[tuple[int, int, AcknowledgeType]] = []

    def change_partitions(self, added: object, removed: object) -> None:
        pass

    def stop_fetching(self, partitions: object) -> None:
        pass

    def is_claiming(self, name: object, first_offset: int, last_offset: int) -> bool:
        return False

    def may_have_moved(self, name: object) -> bool:
        return False

    def has_passed(self, name: object, offset: int) -> bool:
        return offset == FINISHED

    async def acquire(self, limits: object) -> list[Acquisition]:
        return [Acquisition(PARTITION, ErrorCode.NONE, self._data, (AcquiredRange(0, 5, 1),))]

    async def acknowledge(self, asked: Mapping[TopicIdPartition, Sequence[Acknowledgement]]) -> dict[Any, ErrorCode]:
        if any(first <= EXPIRED <= last for first, last, *_ in asked[PARTITION]):
            return {PARTITION: ErrorCode.INVALID_RECORD_STATE}
        self.applied += [each[:3] for each in asked[PARTITION]]
        return {PARTITION: ErrorCode.NONE}

    async def serve(self, content: str, **fields: Any) -> ForwardedResponse:
        async with asyncio.TaskGroup() as tasks:
            forwarder: Any = SimpleNamespace(batches=BatchCache(), links=SimpleNamespace(spawn=tasks.create_task))
            share_manager: Any = SimpleNamespace(open=lambda *_: self, member=lambda *_: None)
            leases, held = Leases(share_manager, forwarder), {}
            partitions = [{"topic": "jobs", "topic_id": PARTITION.topic_id.bytes}]
            await leases.open_session(ForwardedRequest(open_session={"partitions": partitions}), held)
            return await getattr(leases, content)(ForwardedRequest(**{content: fields}), held)


async def test_offsets_without_a_record_are_gaps() -> None:
    member = FakeMember(batch(record(1) + record(4), 2, last_offset_delta=5))
    assert [job.record.offset for job in (await member.serve("take", max_bytes=1_000)).jobs] == [1, 4]
    assert member.applied == [(0, 0, AcknowledgeType.GAP), (2, 3, AcknowledgeType.GAP), (5, 5, AcknowledgeType.GAP)]


async def test_records_beyond_the_size_of_a_response_are_returned() -> None:
    member = FakeMember(batch(b"".join(record(number, value=bytes(600)) for number in range(6)), 6))
    assert [job.record.offset for job in (await member.serve("take", max_bytes=1_000)).jobs] == [0, 1]
    assert member.applied == [(2, 5, AcknowledgeType.RETURN)]


async def test_a_batch_that_cannot_be_decoded_is_a_failed_attempt() -> None:
    member = FakeMember(batch(b"no gzip", 6, attributes=1))
    response = await member.serve("take", max_bytes=1_000)
    assert not response.jobs
    assert "offsets 0 to 5 of jobs-0 cannot be decoded" in response.warnings[0]
    assert member.applied == [(0, 5, AcknowledgeType.RELEASE)]


async def test_an_expired_lock_does_not_fail_the_other_acknowledgements() -> None:
    member = FakeMember()
    asked = [{"topic": "jobs", "offset": offset, "outcome": records_pb2.ACCEPT} for offset in (8, EXPIRED, 6, FINISHED)]
    errors = (await member.serve("acknowledge", acknowledgements=asked)).error_codes
    assert errors == [ErrorCode.NONE, ErrorCode.INVALID_RECORD_STATE] * 2
    assert member.applied == [(6, 6, AcknowledgeType.ACCEPT), (8, 8, AcknowledgeType.ACCEPT)]


async def test_neighboring_accepts_are_applied_as_one_range() -> None:
    member = FakeMember()
    asked = [{"topic": "jobs", "offset": offset, "outcome": records_pb2.ACCEPT} for offset in (11, 10, 14, 12)]
    assert (await member.serve("acknowledge", acknowledgements=asked)).error_codes == [ErrorCode.NONE] * 4
    assert member.applied == [(10, 12, AcknowledgeType.ACCEPT), (14, 14, AcknowledgeType.ACCEPT)]
