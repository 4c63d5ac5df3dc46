"""A consumer's fetch stream at the broker: what it reads, sends and holds."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from dataclasses import replace
from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest
from harness.grpc_service import Call, grpc_service
from harness.three_replicas import manager, partition, produce, simulated, topic
from klamm.broker.access.partitions import ClientPartitions
from klamm.broker.faults.grpc_calls import StreamedFetchCall
from klamm.broker.replication.fetch_positions import RECHECK_MS
from klamm.broker.security.client_quotas import ClientQuotas
from klamm.broker.security.sasl.exchange import LoginError
from klamm.cluster.image import MetadataImage
from klamm.cluster.records import client_quota_record
from klamm.cluster.security.quotas import USER
from klamm.faults.fault_rule import Action, FaultRule, Selector
from klamm.proto.broker_pb2 import FetchRequest, PartitionFetchResponse
from klamm.proto.errors import ErrorCode, ThrottlingQuotaExceededError
from klamm.proto.identifiers import MetadataOffset
from simulator.worlds.replicas import ReplicaWorld

LONG_MS = 200_000


class Client:
    """One stream to broker 1. Each topic has one partition."""

    def __init__(self, cluster: ReplicaWorld, quotas: ClientQuotas | None = None) -> None:
        commands = SimpleNamespace(image=lambda: cluster.image)
        self.service = grpc_service(
            commands=commands, replica_manager=manager(cluster, 1), image=commands.image, quotas=quotas
        )
        self._requests: asyncio.Queue[FetchRequest | None] = asyncio.Queue()
        test = asyncio.current_task()
        assert test is not None
        call: Any = Call()
        # The call ends with the test. Otherwise the garbage collector would close it later, without an event loop.
        call.add_done_callback = test.add_done_callback
        self.responses: Any = self.service.FetchStream(self._sent(), call)

    async def _sent(self) -> AsyncIterator[FetchRequest]:
        while (request := await self._requests.get()) is not None:
            yield request
        raise LoginError("the login has ended")  # as `LoginGuard` does

    def end_login(self) -> None:
        self._requests.put_nowait(None)

    def send(self, *topics: str, offset: int = 0, forget: Sequence[str] = (), **settings: Any) -> None:
        defaults: dict[str, Any] = {"min_bytes": 1, "max_bytes": 10**6}
        request = FetchRequest(**defaults | settings)
        for name in topics:
            wanted = request.partitions.add(topic=name, current_leader_epoch=-1, last_fetched_epoch=-1)
            wanted.fetch_offset = offset
            wanted.partition_max_bytes = 10**6
        for name in forget:
            request.forgotten.add(topic=name)
        self._requests.put_nowait(request)

    async def receive(self) -> dict[str, PartitionFetchResponse]:
        async with asyncio.timeout(LONG_MS / 1000 / 2):
            return {result.topic: result for result in (await anext(self.responses)).partitions}

    async def fetch(self, *topics: str, **settings: Any) -> dict[str, PartitionFetchResponse]:
        self.send(*topics, **settings)
        return await self.receive()

    async def waiting(self, max_wait_ms: int = LONG_MS, **settings: Any) -> asyncio.Task[dict[str, Any]]:
        response = asyncio.create_task(self.fetch(max_wait_ms=max_wait_ms, **settings))
        await asyncio.sleep(0.01)
        assert not response.done()
        return response


async def caught_up(cluster: ReplicaWorld, **settings: Any) -> Client:
    """Returns a client at the end of the empty topics "a" and "b"."""
    for name in "ab":
        await topic(cluster, name, replicas=(1,))
    client = Client(cluster)
    assert list(await client.fetch("a", "b", **settings)) == ["a", "b"]
    return client


@pytest.mark.parametrize("isolation_level", [0, 1])
def test_only_a_partition_with_new_records_is_read_and_sent(isolation_level: int) -> None:
    async def test(cluster: ReplicaWorld) -> None:
        client = await caught_up(cluster, isolation_level=isolation_level)
        response = await client.waiting(isolation_level=isolation_level)
        await produce(cluster, 1, name="b")
        assert list(await response) == ["b"]
        assert partition(cluster, 1, "a").traffic.fetches == 1
        assert not await client.fetch(max_wait_ms=2 * RECHECK_MS, isolation_level=isolation_level)

    simulated(test)


def test_a_partition_that_was_served_or_forgotten_gets_nothing_until_it_is_named_again() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        client = await caught_up(cluster)
        await produce(cluster, 1, name="a")
        assert list(await client.fetch(forget=["b"])) == ["a"]
        for name in "ab":
            await produce(cluster, 1, b"later", name=name)
        assert not await client.fetch()
        assert b"later" in (await client.fetch("a", offset=1))["a"].records

    simulated(test)


def test_a_partition_that_did_not_fit_comes_first_in_the_next_response() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        client = await caught_up(cluster)
        for name in "aab":
            await produce(cluster, 1, name=name)
        assert not (await client.fetch(max_bytes=1))["b"].records
        assert (await client.fetch("a", offset=1, max_bytes=1))["b"].records

    simulated(test)


@pytest.mark.parametrize("topics", ["aaa", "aba"])
def test_the_records_of_idle_partitions_add_up_to_min_bytes(topics: str) -> None:
    async def test(cluster: ReplicaWorld) -> None:
        client = await caught_up(cluster)
        response = await client.waiting(min_bytes=3000)
        for name in topics:
            assert not response.done()
            await produce(cluster, 1, bytes(1000), name=name)
            await asyncio.sleep(0.01)
        assert set(await response) == set(topics)

    simulated(test)


def test_a_new_request_takes_over_the_wait_and_its_deadline() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        client = await caught_up(cluster)
        await produce(cluster, 1, name="a")
        first = await client.waiting(max_wait_ms=400, min_bytes=3000)
        client.send(max_wait_ms=LONG_MS, min_bytes=3000)
        assert not await first
        assert (await client.receive())["a"].records

    simulated(test)


def test_a_revoked_permission_is_reported_for_an_idle_partition(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(cluster: ReplicaWorld) -> None:
        client = await caught_up(cluster)
        monkeypatch.setattr(ClientPartitions, "_are_checked", lambda _: True)
        monkeypatch.setattr(ClientPartitions, "may_read", lambda _, name: name == "a")
        [result] = (await client.fetch(max_wait_ms=RECHECK_MS)).values()
        assert (result.topic, result.error_code) == ("b", ErrorCode.TOPIC_AUTHORIZATION_FAILED)
        assert "Read" in result.error_message

    simulated(test)


def test_records_count_as_unread_until_they_are_sent_and_a_stop_frees_the_rest() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        client = await caught_up(cluster)
        memory = client.service.memory
        await produce(cluster, 1, name="a")
        assert len((await client.fetch())["a"].records) == memory.responses.total
        response = await client.waiting()
        assert (memory.responses.total, memory.fetch_partitions.total) == (0, 1)
        await client.service.shutdown()
        assert not await response
        assert await anext(client.responses, None) is None
        assert not memory.counted_bytes
        assert not partition(cluster, 1, "b").fetches.fetches

    simulated(test)


@pytest.mark.buffers("grpc_fetch_partitions")
def test_a_stream_with_more_partitions_than_its_users_share_is_refused() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        client = await caught_up(cluster)
        budget = client.service.memory.fetch_partitions
        budget.limit = 8
        for missing in ("cd", "ef"):  # these are not remembered
            assert list(await client.fetch(*missing)) == list(missing)
        with pytest.raises(ThrottlingQuotaExceededError):
            await client.fetch(*"cdef")
        assert not budget.total

    simulated(test)


def test_the_end_of_the_login_ends_the_wait_and_frees_the_partitions() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        client = await caught_up(cluster)
        response = await client.waiting()
        client.end_login()
        assert not await response
        await produce(cluster, 1, name="a")
        with pytest.raises(LoginError):
            await client.fetch()
        assert not client.service.memory.fetch_partitions.total
        assert not partition(cluster, 1, "b").fetches.fetches

    simulated(test)


def test_records_that_a_quota_holds_back_come_later_without_being_named_again() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        now_s = asyncio.get_running_loop().time
        clock: Any = SimpleNamespace(monotonic_ms=lambda: round(now_s() * 1000))
        quota = client_quota_record(((USER, None),), "consumer_byte_rate", 1000)
        image = MetadataImage.empty().replay([quota], MetadataOffset(1))
        await topic(cluster, "a", replicas=(1,), retention_ms="-1")
        for value in (bytes(40_000), b"held back"):
            await produce(cluster, 1, value, name="a")
        client = Client(cluster, ClientQuotas(lambda: image, clock))
        assert b"held back" not in (await client.fetch("a"))["a"].records
        assert not (await client.fetch("a", offset=1))["a"].records
        await asyncio.sleep(40)
        assert b"held back" in (await client.fetch())["a"].records

    simulated(test)


@pytest.mark.parametrize("result", ["nothing", "offsets", "records"])
def test_an_error_injected_after_the_work_is_sent_and_its_partition_forgotten(
    result: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    rule = FaultRule(Selector(topic="a"), Action(kind="error", error="NOT_LEADER_OR_FOLLOWER"))

    async def test(cluster: ReplicaWorld) -> None:
        client = await caught_up(cluster)
        fetch_on = client.service._fetch_on

        async def fail_once(stream: Any, view: Any, context: Any, request: FetchRequest) -> Any:
            monkeypatch.setattr(client.service, "_fetch_on", fetch_on)
            call = StreamedFetchCall(request, stream.positions, partial(fetch_on, stream, view, context))
            return call.with_error(await call.start(), rule)

        monkeypatch.setattr(client.service, "_fetch_on", fail_once)
        if result == "records":
            await produce(cluster, 1, name="a")
        client.send(*(["a"] if result == "offsets" else []))
        [failed] = (await anext(client.responses)).partitions
        assert (failed.topic, failed.error_code, failed.records) == ("a", ErrorCode.NOT_LEADER_OR_FOLLOWER, b"")
        for name in "ab":
            await produce(cluster, 1, name=name)
        assert list(await client.fetch()) == ["b"]

    simulated(test)


@pytest.mark.parametrize("is_stream", [True, False])
def test_a_waiting_fetch_of_a_deleted_user_gets_no_records(is_stream: bool) -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, "a", replicas=(1,))
        client = Client(cluster)
        call: Any = Call()
        identity = client.service.parts.seen_by(call).client
        deleted = asyncio.Event()
        logins: Any = SimpleNamespace(client=lambda _: identity, watch=lambda _: deleted.is_set, listener=None)
        client.service._parts = replace(client.service.parts, logins=logins)
        response: asyncio.Task[Any]
        if is_stream:
            await client.fetch("a")
            response = await client.waiting()
        else:
            request = FetchRequest(min_bytes=1, max_bytes=1000, max_wait_ms=LONG_MS)
            request.partitions.add(topic="a", current_leader_epoch=-1, last_fetched_epoch=-1, partition_max_bytes=1000)
            response = asyncio.create_task(client.service.Fetch(request, call))
            await asyncio.sleep(0.01)
        deleted.set()
        await produce(cluster, 1, name="a")
        with pytest.raises(LoginError):
            await response

    simulated(test)
