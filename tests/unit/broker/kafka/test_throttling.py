"""Clients that exceed their quotas are told, and then not read from for a while."""

import asyncio
import inspect
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from random import Random
from typing import Any, cast

import pytest
from harness.client_quotas import EVERYBODY, limit
from harness.kafka_client import KafkaClient, decode_response, encode
from harness.kafka_fetch import fetch, fill, partitions_of
from harness.kafka_handlers import versions_of
from harness.kafka_listener import LISTEN, OneBroker, Serving, one_broker, run_as_a_broker_does, soon
from harness.kafka_messages import message_of
from harness.kafka_produce import batch, topic_data
from klamm.broker.kafka.connection import Connection
from klamm.broker.kafka.messages import class_name, response_schema
from klamm.broker.kafka.route import find_route
from klamm.broker.kafka.table import APIS
from klamm.broker.kafka.throttling import metered, with_throttle_time
from klamm.broker.security.client_quotas import ClientQuotas
from klamm.cluster.security.quotas import IP
from klamm.proto.errors import ErrorCode


def run(tmp_path: Path, test: Any) -> None:
    async def main() -> None:
        async with one_broker(tmp_path) as (broker, served), served.client() as client:
            await broker.create_topic("t")
            await test(broker, served, client)

    run_as_a_broker_does(main())


def only_connection(served: Serving) -> Connection:
    [connection] = served.listener.limits.connections
    return cast(Connection, connection)


@pytest.mark.job("slow")
@pytest.mark.parametrize("version", versions_of("produce"))
def test_a_producer_that_sends_too_much_is_told_and_its_next_request_waits(tmp_path: Path, version: int) -> None:
    async def test(broker: OneBroker, served: Serving, client: KafkaClient) -> None:
        fields: dict[str, Any] = {"transactional_id": None, "acks": 1, "timeout": timedelta(seconds=5)}
        for is_limited in (False, True):
            if is_limited:
                await limit(broker, EVERYBODY, producer_byte_rate=100_000.0)
            data = topic_data(broker, version, {"t": {0: batch(b"x" * 1_010_000)}})
            response = await client.call("produce", version, **fields, topic_data=data)
            assert [each.error_code for each in response.responses[0].partition_responses] == [ErrorCode.NONE]
            assert (response.throttle_time > timedelta(0)) == is_limited
            assert bool(only_connection(served)._throttled_until) == is_limited
        assert len((await client.call("api_versions", 0)).api_keys) == len(APIS)  # after the pause
        assert not only_connection(served)._throttled_until

    run(tmp_path, test)


def test_a_consumer_gets_no_more_at_once_than_in_ten_seconds_and_then_pauses(tmp_path: Path) -> None:
    async def test(broker: OneBroker, served: Serving, client: KafkaClient) -> None:
        for _ in range(30):
            await fill(broker, "t", 0, b"x" * 1_000)
        await limit(broker, EVERYBODY, consumer_byte_rate=1_000.0)
        response = await fetch(broker, client, {"t": {0: {}}})
        [outcome] = partitions_of(response)
        assert 8_000 < len(outcome.records) <= 10_000
        assert not only_connection(served)._throttled_until or response.throttle_time > timedelta(0)
        response = await fetch(broker, client, {"t": {0: {}}})
        assert response.throttle_time > timedelta(seconds=5)
        assert only_connection(served)._throttled_until

    run(tmp_path, test)


def test_a_consumer_does_not_escape_its_quota_by_another_connection(tmp_path: Path) -> None:
    async def test(broker: OneBroker, served: Serving, client: KafkaClient) -> None:
        await fill(broker, "t", 0, b"x" * 100_000)
        await limit(broker, EVERYBODY, consumer_byte_rate=100.0)
        assert partitions_of(await fetch(broker, client, {"t": {0: {}}}))[0].records, "a first batch is never too large"
        async with served.client() as another:
            response = await fetch(broker, another, {"t": {0: {}}})
        [outcome] = partitions_of(response)
        assert (outcome.error_code, outcome.high_watermark, bool(outcome.records)) == (ErrorCode.NONE, 1, False)
        assert response.throttle_time > timedelta(minutes=10)

    run(tmp_path, test)


def test_any_request_counts_by_the_time_that_it_takes(tmp_path: Path) -> None:
    async def test(broker: OneBroker, served: Serving, client: KafkaClient) -> None:
        await limit(broker, EVERYBODY, request_percentage=1e-6)
        response = await client.call("list_groups", 1)  # it is answered later, unlike most
        assert timedelta(0) < response.throttle_time <= timedelta(seconds=1)
        assert only_connection(served)._throttled_until

    run(tmp_path, test)


async def test_a_handler_is_closed_if_its_client_leaves_before_it_has_begun() -> None:
    async def handler() -> None: ...

    handling = handler()
    response = metered(cast(Any, None), find_route(16, 1), cast(Any, None), 0, 0.0, handling)
    response.cancel()
    await asyncio.wait([response])
    assert inspect.getcoroutinestate(handling) == inspect.CORO_CLOSED


def test_an_address_that_opens_too_many_connections_is_kept_waiting_and_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def test(broker: OneBroker, served: Serving, client: KafkaClient) -> None:
        await limit(broker, ((IP, "127.0.0.1"),), connection_creation_rate=1.0)
        monkeypatch.setattr(ClientQuotas, "pause_for_connection", lambda *_: 50)
        async with served.client() as another:
            another.send("api_versions", 0)
            with pytest.raises((OSError, asyncio.IncompleteReadError)):
                await another.receive()
        assert len((await client.call("api_versions", 0)).api_keys) == len(APIS)  # those that are open stay

    run(tmp_path, test)


@pytest.mark.job("slow")
@pytest.mark.parametrize("is_for_one", [False, True])
def test_connections_beyond_the_rate_of_the_broker_or_the_listener_wait(tmp_path: Path, is_for_one: bool) -> None:
    [listener] = LISTEN.listeners
    limited = replace(LISTEN, connection_rate_max=100)
    if is_for_one:
        limited = replace(LISTEN, listeners=(replace(listener, connection_rate_max=100),))

    async def main() -> None:
        async with one_broker(tmp_path, limited) as (_, served):
            for _ in range(1_010):
                served.listener.limits.pause_for_new(listener.name)
            async with served.client() as client:
                await soon(lambda: served.listener.limits.connections)
                assert only_connection(served)._throttled_until
                assert len((await client.call("api_versions", 0)).api_keys) == len(APIS)

    run_as_a_broker_does(main())


@pytest.mark.job("slow")
def test_a_connection_rate_of_zero_counts_as_one(tmp_path: Path) -> None:
    [listener] = LISTEN.listeners

    async def main() -> None:
        async with one_broker(tmp_path, replace(LISTEN, connection_rate_max=0)) as (_, served):
            pauses_ms = [served.listener.limits.pause_for_new(listener.name) for _ in range(100)]
            assert pauses_ms[0] == 0 < pauses_ms[-1]

    run_as_a_broker_does(main())


@pytest.mark.job("slow")
@pytest.mark.parametrize("name", [api.name for api in APIS.values()])
def test_the_throttle_time_is_put_into_every_response_that_has_one(name: str) -> None:
    api = next(each for each in APIS.values() if each.name == name)
    for version in versions_of(name):
        kind = getattr(response_schema(name, version), class_name(name, "Response"))
        if "throttle_time" not in kind.__dataclass_fields__ or name == "api_versions":
            continue
        response = replace(message_of(kind, Random(version)), throttle_time=timedelta(0))
        if name == "produce" and "node_endpoints" in kind.__dataclass_fields__:
            response = replace(response, node_endpoints=())
        encoded = encode(response)
        stamped = b"".join(with_throttle_time(find_route(api.key, version), (encoded,), 1234))
        header = b"\0" if kind.__flexible__ else b""
        assert decode_response(name, version, header + stamped) == replace(
            response, throttle_time=timedelta(milliseconds=1234)
        )


def test_while_clients_take_turns_every_partition_gets_one(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A turn is used up by one partition. librdkafka names another one first in each request, but every second request
    only waits for the turn. So it never names half of them first when it counts."""

    async def test(broker: OneBroker, _: Serving, client: KafkaClient) -> None:
        await broker.create_topic("two", [1], [1])
        for partition in (0, 1):
            await fill(broker, "two", partition, b"1")
        await limit(broker, EVERYBODY, consumer_byte_rate=1e12)
        monkeypatch.setattr(ClientQuotas, "take_fetch_turn", lambda *_: True)
        monkeypatch.setattr(ClientQuotas, "fetch_bytes_max", lambda *_: 1)
        for owed_ms, expected in ((0, {(True, False)}), (1, {(True, False), (False, True)})):
            monkeypatch.setattr(ClientQuotas, "_owed_ms", lambda *_, owed_ms=owed_ms: owed_ms)
            responses = [partitions_of(await fetch(broker, client, {"two": {0: {}, 1: {}}})) for _ in range(20)]
            assert {tuple(each.partition_index for each in response) for response in responses} == {(0, 1)}
            assert {tuple(bool(each.records) for each in response) for response in responses} == expected

    run(tmp_path, test)
