"""The jobs that a stream holds, when responses are lost, records come again and leaders move (rules S10 and S11)."""

from collections.abc import Sequence
from contextlib import nullcontext
from types import SimpleNamespace
from typing import Any
from unittest.mock import MagicMock, patch

import pytest
from harness.kafka_listener import soon
from harness.share_leader import GROUP, ShareLeader, with_share_leader
from klamm.broker.bucket.downloading import BROKER
from klamm.broker.gateway.job_claim import encode_claim
from klamm.broker.gateway.job_stream import JobStream
from klamm.broker.gateway.leases import Leases
from klamm.broker.peers.service import Held
from klamm.proto.errors import ErrorCode, NetworkError
from klamm.proto.forwarding_pb2 import ForwardedRequest, ForwardedResponse
from klamm.proto.identifiers import LeaderEpoch, Offset
from klamm.proto.records_pb2 import ACCEPT, RELEASE, RENEW, Acknowledgement, Job, Outcome, Record, Subscription

GONE = ErrorCode.INVALID_RECORD_STATE


class FakeLink:
    """Records the requests to a leader. The response to the first acknowledgement is lost."""

    def __init__(self) -> None:
        self.requests: list[ForwardedRequest] = []
        self.acknowledged: list[bytes] = []  # the claims
        self.on_loss = lambda: None

    def tell(self, request: ForwardedRequest) -> None:
        self.requests.append(request)

    async def exchange(self, request: ForwardedRequest) -> ForwardedResponse:
        self.requests.append(request)
        records = request.acknowledge.acknowledgements
        self.acknowledged += [record.claim for record in records]
        if records and len(self.acknowledged) == 1:
            self.on_loss()
            raise NetworkError("the response is lost")
        return ForwardedResponse(error_codes=[ErrorCode.NONE] * len(records))


class Worker:
    """A stream without credit, whose leader is a `FakeLink`."""

    def __init__(self, it: ShareLeader, *held: Job, renew_locks: bool = True) -> None:
        self.link = FakeLink()
        links = SimpleNamespace(to=lambda _: self.link, broker_id=1, spawn=it.forwarder.links.spawn, timeout_factor=1.0)
        forwarder: Any = SimpleNamespace(links=links, image=it.forwarder.image)
        caller = MagicMock()
        caller.view.permissions.group_error.return_value = ErrorCode.NONE
        caller.view.partitions.requester = BROKER
        caller.memory.user = "user"
        subscription = Subscription(group=GROUP, topics=["t"], renew_locks=renew_locks)
        self.stream = JobStream(forwarder, MagicMock(), it.share_manager.context, caller, subscription, nullcontext)
        self.stream._known = []
        self.stream._resume(held)
        self.stream.metadata_applied(it.forwarder.image())
        self.held = self.stream._held

    async def results(self) -> list[tuple[int, int, int]]:
        response = await self.stream.outbox.next_response()
        assert response is not None
        return [(result.job_id, result.outcome, result.error_code) for result in response.results]


def job_at(offset: int, partition: int = 0, job_id: int = 0, claim: bytes = b"") -> Job:
    return Job(id=job_id, record=Record(topic="t", partition=partition, offset=offset), claim=claim)


@pytest.mark.rules("S10")
@with_share_leader()
async def test_an_outcome_is_not_repeated_once_its_record_has_come_again(it: ShareLeader) -> None:
    worker = Worker(it, job_at(0, job_id=1, claim=b"first"))
    worker.link.on_loss = lambda: worker.held.add(job_at(0, claim=b"second"))
    worker.held.acknowledge([Acknowledgement(job_id=1, outcome=RELEASE)])
    assert await worker.results() == [(1, RELEASE, GONE)]
    assert worker.link.acknowledged == [b"first"]
    worker.stream.close()


@pytest.mark.rules("S11")
@with_share_leader()
async def test_a_job_whose_record_comes_again_is_reported_as_lost(it: ShareLeader) -> None:
    for renew_locks, expected in ((True, [(1, RENEW, GONE)]), (False, [])):
        worker = Worker(it, job_at(0, job_id=1), renew_locks=renew_locks)
        worker.held.add(job_at(0))
        worker.stream.outbox.add_warning("so that there is a response")
        assert await worker.results() == expected
        worker.stream.close()


@pytest.mark.rules("S11")
@with_share_leader()
async def test_a_stream_resumes_only_jobs_that_can_have_locks(it: ShareLeader) -> None:
    it.configure(share_partition_max_record_locks=1)
    held = [job_at(0, partition, job_id) for job_id, partition in enumerate((0, 1, 2, -1), start=1)]
    worker = Worker(it, *held, job_at(1, job_id=5))
    worker.stream.outbox.add_warning("so that there is a response")
    assert await worker.results() == [(job_id, RENEW, GONE) for job_id in (3, 4, 5)]
    await soon(lambda: bool(worker.link.requests))
    assert [(kept.partition, kept.offset) for kept in worker.link.requests[0].open_session.kept] == [(0, 0), (1, 0)]

    worker.held.add(new_job := job_at(2))
    assert new_job.id == 6  # the client may still acknowledge the others
    worker.stream.close()


@pytest.mark.rules("S10")
@with_share_leader()
async def test_a_busy_worker_claims_its_jobs_although_the_link_has_failed(it: ShareLeader) -> None:
    worker = Worker(it, job_at(0, job_id=1, claim=b"claim"))
    await soon(lambda: bool(worker.link.requests))
    partitions = worker.link.requests[0].open_session.partitions
    partitions[0].leader_epoch += 1
    source = worker.stream._source_of("t", 0)
    assert source is not None

    worker.link = FakeLink()
    source.set_partitions(list(partitions))

    await soon(lambda: bool(worker.link.requests))
    assert [kept.claim for kept in worker.link.requests[0].open_session.kept] == [b"claim"]
    worker.stream.close()


class Session:
    """A gateway's session at a real leader."""

    def __init__(self, it: ShareLeader) -> None:
        self._leases = Leases(it.share_manager, it.forwarder)
        self._held: Held = {}
        self._it = it

    async def take(self) -> Sequence[Job]:
        partitions = [{"topic": "t", "topic_id": self._it.partition().topic_id.bytes}]
        opening = ForwardedRequest(open_session={"group_id": GROUP, "member_id": "a", "partitions": partitions})
        await self._leases.open_session(opening, self._held)
        taking = ForwardedRequest(take={"max_records": 9, "max_bytes": 10_000, "max_wait_ms": 60_000})
        return (await self._leases.take(taking, self._held)).jobs

    async def acknowledge(self, outcome: Outcome.ValueType, claim: bytes) -> ErrorCode:
        (error,) = await self.acknowledge_all(outcome, claim, [0])
        return error

    async def acknowledge_all(self, outcome: Outcome.ValueType, claim: bytes, offsets: list[int]) -> list[ErrorCode]:
        request = ForwardedRequest()
        for offset in offsets:
            request.acknowledge.acknowledgements.add(topic="t", offset=offset, outcome=outcome, claim=claim)
        return [ErrorCode.of(code) for code in (await self._leases.acknowledge(request, self._held)).error_codes]


@pytest.mark.rules("S10")
@with_share_leader()
async def test_a_leader_refuses_the_outcome_of_another_attempt_or_record(it: ShareLeader) -> None:
    session = Session(it)
    await it.fill(1)
    (first,) = await session.take()
    assert await session.acknowledge(RELEASE, first.claim) is ErrorCode.NONE
    (second,) = await session.take()

    assert await session.acknowledge(RELEASE, first.claim) is GONE
    assert await session.acknowledge(ACCEPT, encode_claim(it.partition().topic_id.bytes, 7, 2)) is GONE
    assert await session.acknowledge(ACCEPT, encode_claim(bytes(16), 0, 2)) is GONE
    assert await session.acknowledge(RENEW, b"") is ErrorCode.NONE  # a job may be resumed without its claim
    assert await session.acknowledge(ACCEPT, second.claim) is ErrorCode.NONE


@pytest.mark.rules("S10")
@with_share_leader()
async def test_an_earlier_attempt_inside_a_run_is_refused_alone(it: ShareLeader) -> None:
    session = Session(it)
    await it.fill(3)
    claim = (await session.take())[0].claim
    assert await session.acknowledge_all(RELEASE, claim, [1]) == [ErrorCode.NONE]
    (again,) = await session.take()

    assert await session.acknowledge_all(ACCEPT, claim, [1, 2, 0]) == [GONE, ErrorCode.NONE, ErrorCode.NONE]
    assert await session.acknowledge_all(ACCEPT, again.claim, [1]) == [ErrorCode.NONE]


@pytest.mark.rules("S10")
@with_share_leader()
async def test_a_record_of_another_epoch_inside_a_run_is_refused_alone(it: ShareLeader) -> None:
    session = Session(it)
    await it.fill(3)
    claim = (await session.take())[0].claim
    partition = it.broker.replica_manager.partitions.get("t", 0)
    assert partition is not None
    partition.log.assign_epoch(LeaderEpoch(1), Offset(2))
    assert await session.acknowledge_all(ACCEPT, claim, [0, 1, 2]) == [ErrorCode.NONE, ErrorCode.NONE, GONE]


@with_share_leader()
async def test_a_finished_job_at_the_start_of_a_run_is_refused_alone(it: ShareLeader) -> None:
    session = Session(it)
    await it.fill(2)
    await session.take()
    assert await session.acknowledge(ACCEPT, b"") is ErrorCode.NONE
    assert await session.acknowledge_all(ACCEPT, b"", [0, 1]) == [GONE, ErrorCode.NONE]


@with_share_leader()
async def test_a_job_can_be_accepted_after_its_record_was_deleted(it: ShareLeader) -> None:
    session = Session(it)
    await it.fill(1)
    (job,) = await session.take()
    partition = it.broker.replica_manager.partitions.get("t", 0)
    assert partition is not None
    partition.log.advance_log_start_to(partition.log.log_end_offset)
    assert await session.acknowledge(ACCEPT, job.claim) is ErrorCode.NONE


@pytest.mark.rules("S10")
@with_share_leader()
async def test_a_fenced_leader_sends_the_gateway_to_its_successor(it: ShareLeader) -> None:
    session = Session(it)
    await it.fill(1)
    (job,) = await session.take()
    it.store.reset(it.partition(), 0)  # like the successor's load, this begins a new state epoch
    with patch.object(it.store, "load", return_value=ErrorCode.FENCED_LEADER_EPOCH):
        for outcome in (ACCEPT, ACCEPT, RENEW):
            assert await session.acknowledge(outcome, job.claim) is ErrorCode.NOT_LEADER_OR_FOLLOWER

    # If it was only a reset, the refusal is final once the state is loaded again.
    member = it.share_manager.member(GROUP, "a")
    assert member is not None
    await soon(lambda: not member.may_have_moved(it.partition()))
    assert await session.acknowledge(ACCEPT, job.claim) is GONE
