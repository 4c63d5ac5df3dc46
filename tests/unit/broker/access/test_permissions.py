"""A client's permissions are checked at each request and again after each wait, for every resource in the request."""

from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest
from harness.access_permissions import add, entry, remove
from harness.kafka_client import KafkaClient
from harness.kafka_fetch import NEWEST as NEWEST_FETCH
from harness.kafka_fetch import fetch, fetch_fields, fill, partitions_of, replica
from harness.kafka_listener import OneBroker, Serving, one_broker, run_as_a_broker_does, soon
from harness.kafka_produce import batch, produce
from kio.schema.errors import ErrorCode
from klamm.cluster.security.acls import Operation, Permission, ResourceType
from klamm.node.security.authorization import Authorization

WRITE = entry(Operation.WRITE, ResourceType.TOPIC, "t")
READ = entry(Operation.READ, ResourceType.TOPIC, "t")
REFUSED = ErrorCode.topic_authorization_failed


def run(tmp_path: Path, test: Callable[[OneBroker, Serving, KafkaClient], Awaitable[None]]) -> None:
    async def main() -> None:
        authorization = Authorization(enabled=True)
        async with (
            one_broker(tmp_path, authorization=authorization) as (broker, served),
            served.client() as client,
        ):
            await broker.create_topic("t")
            await test(broker, served, client)

    run_as_a_broker_does(main())


async def written(broker: OneBroker, client: KafkaClient, topic: str = "t", **options: Any) -> ErrorCode:
    records = options.pop("records", None) or batch()
    [outcome] = await produce(broker, client, {topic: {0: records}}, **options)
    assert isinstance(outcome.error_code, ErrorCode)
    return outcome.error_code


@pytest.mark.rules("29")
def test_a_permission_to_write_counts_from_the_next_request_on_and_not_longer(tmp_path: Path) -> None:
    async def test(broker: OneBroker, _: Serving, client: KafkaClient) -> None:
        for _ in range(2):
            assert await written(broker, client) is REFUSED
            await add(broker, WRITE)
            assert [await written(broker, client) for _ in range(2)] == [ErrorCode.none] * 2
            await remove(broker, WRITE)

    run(tmp_path, test)


def test_a_client_that_may_write_is_told_to_try_again_while_the_broker_does_not_know_the_topic(tmp_path: Path) -> None:
    """Producers give up after a permission error. After UNKNOWN_TOPIC_ID they ask for metadata, and try again."""

    async def test(broker: OneBroker, _: Serving, client: KafkaClient) -> None:
        await add(broker, WRITE)
        assert await written(broker, client, "not there yet") is ErrorCode.unknown_topic_id

    run(tmp_path, test)


@pytest.mark.rules("29")
def test_a_fetch_that_waits_brings_nothing_if_the_permission_is_gone_when_records_come(tmp_path: Path) -> None:
    async def test(broker: OneBroker, _: Serving, client: KafkaClient) -> None:
        await add(broker, READ)
        client.send("fetch", NEWEST_FETCH, **fetch_fields(broker, {"t": {0: {}}}, wait_ms=60_000))
        await soon(lambda: replica(broker).fetches.fetches)
        await remove(broker, READ)
        await fill(broker, "t", 0, b"secret")
        _, response = await client.receive()
        [outcome] = partitions_of(response)
        assert (outcome.error_code, outcome.records or b"", outcome.high_watermark) == (REFUSED, b"", -1)

    run(tmp_path, test)


@pytest.mark.hole("12-stale-permission")
@pytest.mark.rules("29")
def test_a_fetch_session_asks_again_at_each_fetch(tmp_path: Path) -> None:
    async def test(broker: OneBroker, _: Serving, client: KafkaClient) -> None:
        await add(broker, READ)
        first = await fetch(broker, client, {"t": {0: {}}}, session=(0, 0))
        assert first.session_id and partitions_of(first)[0].error_code is ErrorCode.none
        await remove(broker, READ)
        second = await fetch(broker, client, {}, session=(first.session_id, 1))
        assert [outcome.error_code for outcome in partitions_of(second)] == [REFUSED]

    run(tmp_path, test)


def test_a_refused_topic_keeps_its_place_and_does_not_hold_up_the_others(tmp_path: Path) -> None:
    async def test(broker: OneBroker, _: Serving, client: KafkaClient) -> None:
        await broker.create_topic("secret")
        await add(broker, READ, WRITE)
        outcomes = await produce(broker, client, {"secret": {0: batch(), 1: b"malformed"}, "t": {0: batch()}})
        assert [each.error_code for each in outcomes] == [REFUSED, REFUSED, ErrorCode.none]
        outcomes = partitions_of(await fetch(broker, client, {"secret": {0: {}}, "t": {0: {}}}))
        assert [(each.error_code, bool(each.records)) for each in outcomes] == [
            (REFUSED, False),
            (ErrorCode.none, True),
        ]

    run(tmp_path, test)


@pytest.mark.hole("CVE-2018-17196")
def test_no_flag_leads_around_the_permission_to_a_transactional_id(tmp_path: Path) -> None:
    """CVE-2018-17196: a request could say that it has no transaction, and carry the batches of one."""

    async def test(broker: OneBroker, _: Serving, client: KafkaClient) -> None:
        await add(broker, WRITE)
        refused = ErrorCode.transactional_id_authorization_failed
        transactional = batch(producer_id=7, transactional=True)
        assert await written(broker, client, records=transactional) is refused
        with_base_offset = (1).to_bytes(8) + transactional[8:]
        assert await written(broker, client, records=with_base_offset) is refused
        assert await written(broker, client, records=transactional, transactional_id="theirs") is refused
        assert await written(broker, client, transactional_id="theirs") is refused
        await add(broker, READ)
        [outcome] = partitions_of(await fetch(broker, client, {"t": {0: {}}}))
        assert (outcome.error_code, outcome.records) == (ErrorCode.none, b"")

    run(tmp_path, test)


@pytest.mark.hole("CVE-2024-27309")
def test_without_one_of_its_acls_a_resource_still_has_the_others(tmp_path: Path) -> None:
    """CVE-2024-27309: after one of them was removed, the others were overlooked."""

    async def test(broker: OneBroker, _: Serving, client: KafkaClient) -> None:
        denial = entry(Operation.WRITE, ResourceType.TOPIC, "t", permission=Permission.DENY)
        other = entry(Operation.WRITE, ResourceType.TOPIC, "t", principal="User:somebody")
        await add(broker, WRITE, denial, other)
        await remove(broker, other)
        assert await written(broker, client) is REFUSED
        await remove(broker, denial)
        assert await written(broker, client) is ErrorCode.none

    run(tmp_path, test)


@pytest.mark.hole("9-client-id")
def test_a_client_id_proves_nothing(tmp_path: Path) -> None:
    """Kafka's tools may write to internal topics. Anybody can give himself their client id."""

    async def test(broker: OneBroker, served: Serving, _: KafkaClient) -> None:
        await broker.create_topic("__consumer_offsets")
        await add(broker, entry(Operation.WRITE, ResourceType.TOPIC, "__consumer_offsets"))
        async with served.client("__admin_client") as tool:
            refused = ErrorCode.invalid_topic_exception
            assert await written(broker, tool, "__consumer_offsets") is refused
            await add(broker, entry(Operation.CLUSTER_ACTION, ResourceType.CLUSTER))
            assert await written(broker, tool, "__consumer_offsets") is ErrorCode.none

    run(tmp_path, test)


def test_a_client_that_deletes_records_is_in_the_audit_trail(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    async def test(broker: OneBroker, _: Serving, client: KafkaClient) -> None:
        await add(broker, entry(Operation.DELETE, ResourceType.TOPIC, "*"))
        topics = [{"name": name, "partitions": [{}]} for name in ("t", "missing")]
        with caplog.at_level("INFO"):
            await broker.kafka.ask_async("delete_records", 2, topics=topics)
        [line] = [line for line in caplog.messages if line.startswith("changed principal='User:ANONYMOUS'")]
        assert line.endswith("what=records_deletion_requested topic='t' partition=0")

    run(tmp_path, test)
