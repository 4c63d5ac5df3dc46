"""Each action as a client sees it on the wire, with a real log and a real control server behind the listener."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from harness.faulty_listener import FaultyListener, faulty_listener
from harness.kafka_client import KafkaClient, part
from harness.kafka_handlers import Handlers
from harness.kafka_listener import HOST, OneBroker, run_as_a_broker_does, soon
from harness.metadata_cluster import MetadataCluster
from harness.record_batches import record_batch
from klamm.broker.listeners import KafkaConfig, ListenerConfig, ListenerSecurity
from klamm.broker.security.sasl.config import SaslConfig
from klamm.cluster.security.scram_credential import ScramCredential, ScramMechanism
from klamm.deploy.machine.errors import ClusterStateError, NodeStateError
from klamm.faults.fault_rule import Action
from klamm.node.settings.node_config import Address
from klamm.proto.command_pb2 import AlterScramCredentialsCommand
from klamm.proto.errors import ErrorCode, KafkaError

FOREVER = 3600.0
type Test = Callable[[FaultyListener, KafkaClient], Awaitable[None]]


@pytest.fixture
def run(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> Iterator[Callable[[Test], None]]:
    """Runs a test against a broker with the topic "t" of two partitions."""

    async def main(test: Test) -> None:
        broker = OneBroker(tmp_path)
        try:
            await broker.create_topic("t", [1], [1])
            async with faulty_listener(broker.context) as listener, listener.client() as client:
                await test(listener, client)
        finally:
            await broker.stop()

    yield lambda test: run_as_a_broker_does(main(test))
    assert [each.getMessage() for each in caplog.get_records("call") if each.levelname == "ERROR"] == []


def error(name: str, **options: bool) -> Action:
    return Action(kind="error", error=name, **options)


def produce(client: KafkaClient, *partitions: int, version: int = 9, acks: int = 1, **batch: Any) -> None:
    records = bytes(record_batch(**batch))
    data = tuple(part("produce", version, "PartitionProduceData", index=n, records=records) for n in partitions or [0])
    topics = (part("produce", version, "TopicProduceData", name="t", partition_data=data),)
    client.send("produce", version, transactional_id=None, acks=acks, timeout=timedelta(seconds=10), topic_data=topics)


async def produced(client: KafkaClient) -> list[int | str]:
    """The next response: an offset or an error for each partition."""
    _, response = await client.receive()
    results = response.responses[0].partition_responses
    return [ErrorCode(each.error_code).name if each.error_code else each.base_offset for each in results]


async def end_offset(listener: FaultyListener, partition: int = 0) -> int:
    wanted = part("list_offsets", 1, "ListOffsetsPartition", partition_index=partition, timestamp=-1)
    topic = part("list_offsets", 1, "ListOffsetsTopic", name="t", partitions=(wanted,))
    async with listener.client("klamm-testing") as client:
        response = await client.call("list_offsets", 1, replica_id=-1, topics=(topic,))
    return int(response.topics[0].partitions[0].offset)


async def is_dropped(client: KafkaClient) -> bool:
    """True if the connection ends before the next response."""
    try:
        await client.receive()
    except asyncio.IncompleteReadError, ConnectionError:
        return True
    return False


async def fetch(client: KafkaClient, *partitions: int, version: int = 12, **fields: Any) -> Any:
    wanted = tuple(
        part("fetch", version, "FetchPartition", partition=n, fetch_offset=0, partition_max_bytes=9999)
        for n in partitions
    )
    topics = (part("fetch", version, "FetchTopic", topic="t", partitions=wanted),) if wanted else ()
    if version >= 7:
        fields["forgotten_topics_data"] = ()
    return await client.call("fetch", version, **{"max_wait": timedelta(0), "min_bytes": 1, "topics": topics, **fields})


def test_a_lost_request_takes_those_behind_it_along_but_no_earlier_response(run: Callable[[Test], None]) -> None:
    async def test(listener: FaultyListener, client: KafkaClient) -> None:
        await listener.add("Produce", Action(kind="lose_request"), nth=2)
        for _ in range(3):
            produce(client)
        assert await produced(client) == [0]
        assert await is_dropped(client)
        await soon(lambda: not listener.agent.exchanges)
        assert await end_offset(listener) == 1
        assert [each.outcome for each in await listener.requests()] == ["answered", "request_lost", "request_lost"]

    run(test)


def test_a_lost_response_takes_the_responses_behind_it_along(run: Callable[[Test], None]) -> None:
    async def test(listener: FaultyListener, client: KafkaClient) -> None:
        await listener.add("Produce", Action(kind="lose_response"), nth=2)
        for _ in range(3):
            produce(client)
        assert await produced(client) == [0]
        assert await is_dropped(client)
        await soon(lambda: not listener.agent.exchanges)  # the third may still wait for the control server
        seen = await listener.requests()
        assert [each.outcome for each in seen] == ["answered", "response_lost", "response_lost"]
        assert [each.partitions[0].offset for each in seen] == [0, 1, 2]

    run(test)


def test_nth_counts_requests_that_another_fault_has_ended(run: Callable[[Test], None]) -> None:
    async def test(listener: FaultyListener, client: KafkaClient) -> None:
        await listener.add("Produce", Action(kind="lose_request"))
        await listener.add("Produce", error("MESSAGE_TOO_LARGE"), nth=2)
        await listener.add("Produce", error("REQUEST_TIMED_OUT", after_work=True), nth=2)
        await listener.add("Produce", Action(kind="lose_response"), nth=4)
        produce(client)
        assert await is_dropped(client)
        async with listener.client() as second:
            for expected in ("MESSAGE_TOO_LARGE", "REQUEST_TIMED_OUT"):
                produce(second)
                assert await produced(second) == [expected]
            produce(second)
            assert await is_dropped(second)

    run(test)


@pytest.mark.job("slow")
@pytest.mark.parametrize("version", [3, 8, 12])
def test_an_error_is_for_the_selected_partition_or_for_all(run: Callable[[Test], None], version: int) -> None:
    async def test(listener: FaultyListener, client: KafkaClient) -> None:
        for action, results, end_offsets in (
            (error("NOT_LEADER_OR_FOLLOWER"), ["NOT_LEADER_OR_FOLLOWER", 0], [0, 1]),
            (error("REQUEST_TIMED_OUT", after_work=True), ["REQUEST_TIMED_OUT", 1], [1, 2]),
            (error("CORRUPT_MESSAGE", whole_response=True), ["CORRUPT_MESSAGE"] * 2, [1, 2]),
        ):
            await listener.add("Produce", action, topic="t", partition=0)
            produce(client, 0, 1, version=version)
            assert await produced(client) == results
            assert [await end_offset(listener, number) for number in (0, 1)] == end_offsets
        timed_out = (await listener.requests())[1].partitions[0]
        assert (timed_out.error, timed_out.offset) == ("REQUEST_TIMED_OUT", 0)

    run(test)


@pytest.mark.job("slow")
def test_a_version_that_kafka_4_has_removed_closes_the_connection(run: Callable[[Test], None]) -> None:
    async def test(listener: FaultyListener, client: KafkaClient) -> None:
        await client.call("offset_fetch", 1, group_id="g", topics=())
        with pytest.raises((asyncio.IncompleteReadError, ConnectionError)):
            await client.call("offset_fetch", 0, group_id="g", topics=())

    run(test)


@pytest.mark.job("slow")
def test_an_old_client_gets_no_error_that_it_cannot_know(run: Callable[[Test], None]) -> None:
    async def test(listener: FaultyListener, client: KafkaClient) -> None:
        await listener.add("Produce", error("TRANSACTION_ABORTABLE"), times=2)
        for version, expected in ((10, "INVALID_TXN_STATE"), (11, "TRANSACTION_ABORTABLE")):
            produce(client, version=version)
            assert await produced(client) == [expected]
        fault = await listener.add("Fetch", error("FETCH_SESSION_ID_NOT_FOUND"))
        assert (not (await fetch(client, 0, version=6)).responses[0].partitions[0].error_code, fault.hits) == (True, 0)

    run(test)


def test_an_error_closes_the_connection_of_a_producer_that_wants_no_response(run: Callable[[Test], None]) -> None:
    async def test(listener: FaultyListener, client: KafkaClient) -> None:
        await listener.add("Produce", error("NOT_LEADER_OR_FOLLOWER"))
        produce(client, acks=0)
        assert await is_dropped(client)
        [seen] = await listener.requests()
        assert (seen.error, seen.outcome, await end_offset(listener)) == ("NOT_LEADER_OR_FOLLOWER", "unanswered", 0)

    run(test)


def test_no_batch_of_an_idempotent_producer_overtakes_a_refused_one(run: Callable[[Test], None]) -> None:
    async def test(listener: FaultyListener, client: KafkaClient) -> None:
        await listener.add("Produce", error("NOT_ENOUGH_REPLICAS"))
        for sequence in (0, 1, 0, 1):
            produce(client, producer_id=7, base_sequence=sequence)
        refused = ["NOT_ENOUGH_REPLICAS"]
        assert [await produced(client) for _ in range(4)] == [refused, refused, [0], [1]]

    run(test)


@pytest.mark.parametrize("after_work", [False, True])
def test_nothing_overtakes_a_held_request(run: Callable[[Test], None], after_work: bool) -> None:
    async def test(listener: FaultyListener, client: KafkaClient) -> None:
        held = await listener.add("Produce", Action(kind="hold", after_work=after_work))
        with pytest.raises(ClusterStateError, match=r"call wait\(\) first"):
            await held.release()
        produce(client, values=[b"a", b"b"])
        produce(client)
        assert (await held.wait()).partitions[0].records == 2
        await soon(lambda: len(listener.agent.exchanges) == 2)
        assert await end_offset(listener) == (3 if after_work else 0)
        assert [each.outcome for each in await listener.requests()] == ["pending", "pending"]
        assert [each.fault for each in listener.agent.held_requests()] == [held.rule.action.as_code()]
        await held.release()
        assert [await produced(client), await produced(client)] == [[0], [2]]

    run(test)


@pytest.mark.parametrize(("after_work", "outcome"), [(False, "request_lost"), (True, "response_lost")])
def test_a_held_request_can_be_dropped(run: Callable[[Test], None], after_work: bool, outcome: str) -> None:
    async def test(listener: FaultyListener, client: KafkaClient) -> None:
        held = await listener.add("Produce", Action(kind="hold", after_work=after_work))
        produce(client)
        await held.wait()
        await held.drop()
        assert await is_dropped(client)
        assert ((await listener.requests())[0].outcome, await end_offset(listener)) == (outcome, after_work)

    run(test)


@pytest.mark.parametrize("kind", ["hold", "delay", "late"])
def test_a_request_that_waits_is_done_after_its_client_has_gone_on(run: Callable[[Test], None], kind: Any) -> None:
    async def test(listener: FaultyListener, client: KafkaClient) -> None:
        async with await listener.add(
            "Produce", Action(kind=kind, seconds=None if kind == "hold" else FOREVER)
        ) as fault:
            produce(client)
            await fault.wait()
            assert kind != "late" or await is_dropped(client)
            await client.close()
            async with listener.client() as second:
                produce(second)
                assert await produced(second) == [0]
        await soon(lambda: not listener.agent.exchanges)
        assert [each.partitions[0].offset for each in await listener.requests()] == [1, 0]

    run(test)


@pytest.mark.parametrize("acks", [0, 1])
def test_an_outage_holds_a_retry_too_and_loses_what_was_given_up(run: Callable[[Test], None], acks: int) -> None:
    async def test(listener: FaultyListener, client: KafkaClient) -> None:
        async with listener.client() as second:
            async with await listener.add("Produce", Action(kind="outage", seconds=FOREVER)) as fault:
                produce(client, acks=acks)
                await fault.wait()
                await client.close()
                await soon(lambda: not listener.agent.exchanges)
                produce(second)
                await fault.wait(2)
                assert await end_offset(listener) == 0
            assert await produced(second) == [0]
        assert [each.outcome for each in await listener.requests()] == ["request_lost", "answered"]

    run(test)


def test_an_outage_ends_by_itself_and_does_not_come_again(run: Callable[[Test], None]) -> None:
    async def test(listener: FaultyListener, client: KafkaClient) -> None:
        await listener.add("Produce", Action(kind="outage", seconds=0.01))
        for offset in range(2):
            produce(client)
            assert await produced(client) == [offset]
        assert [each.fault for each in await listener.requests()] == ["outage(0.01)", None]

    run(test)


def test_a_delay_ends_by_itself_and_adds_to_another_fault(run: Callable[[Test], None]) -> None:
    async def test(listener: FaultyListener, client: KafkaClient) -> None:
        await listener.add(None, Action(kind="delay", seconds=0.01), times=None)
        await listener.add(None, Action(kind="delay", seconds=0.01, after_work=True), times=None)
        await listener.add("Produce", error("INVALID_RECORD"))
        produce(client)
        assert await produced(client) == ["INVALID_RECORD"]
        [seen] = await listener.requests()
        assert seen.fault == 'delay(0.01), error("INVALID_RECORD"), delay(0.01, after_work=True)'

    run(test)


def test_no_response_comes_until_the_fault_is_removed(run: Callable[[Test], None]) -> None:
    async def test(listener: FaultyListener, client: KafkaClient) -> None:
        async with await listener.add("Produce", Action(kind="no_response")) as fault:
            produce(client)
            await fault.wait()
            assert ((await listener.requests())[0].outcome, await end_offset(listener)) == ("pending", 1)
        assert await is_dropped(client)

    run(test)


def test_a_throttled_connection_is_told_and_waits(run: Callable[[Test], None]) -> None:
    async def test(listener: FaultyListener, client: KafkaClient) -> None:
        async with await listener.add("Produce", Action(kind="throttle", seconds=FOREVER)):
            produce(client)
            assert (await client.receive())[1].throttle_time == timedelta(seconds=FOREVER)
            produce(client)
            await soon(listener.agent.held_requests)
            assert await end_offset(listener) == 1
        assert await produced(client) == [1]

    run(test)


@pytest.mark.parametrize("version", [4, 12])
def test_a_fetch_has_the_error_beside_the_records_of_other_partitions(
    run: Callable[[Test], None], version: int
) -> None:
    async def test(listener: FaultyListener, client: KafkaClient) -> None:
        produce(client, 0, 1, values=[b"a", b"b"])
        await produced(client)
        await listener.add("Fetch", error("OFFSET_OUT_OF_RANGE"), partition=1)
        served, refused = (await fetch(client, 0, 1, version=version)).responses[0].partitions
        assert served.records and not refused.records
        [seen] = await listener.requests("Fetch")
        assert [(each.records, each.error) for each in seen.partitions] == [(2, None), (0, "OFFSET_OUT_OF_RANGE")]

    run(test)


def test_a_fetch_in_a_session_is_about_partitions_that_it_does_not_name(run: Callable[[Test], None]) -> None:
    async def test(listener: FaultyListener, client: KafkaClient) -> None:
        session_id = (await fetch(client, 0, 1, session_epoch=0)).session_id
        await listener.add("Fetch", error("NOT_LEADER_OR_FOLLOWER"), topic="t", partition=1)
        [refused] = (await fetch(client, session_id=session_id, session_epoch=1)).responses[0].partitions
        assert (refused.partition_index, refused.error_code) == (1, ErrorCode.NOT_LEADER_OR_FOLLOWER)
        assert not (await fetch(client, session_id=session_id, session_epoch=2)).error_code
        await listener.add("Fetch", error("FETCH_SESSION_ID_NOT_FOUND"))
        response = await fetch(client, session_id=session_id, session_epoch=3)
        assert (response.error_code, response.responses) == (ErrorCode.FETCH_SESSION_ID_NOT_FOUND, ())

    run(test)


def test_a_waiting_fetch_is_seen_and_ends_when_its_client_leaves(run: Callable[[Test], None]) -> None:
    async def test(listener: FaultyListener, client: KafkaClient) -> None:
        ended: list[str] = []
        listener.control.subscribe(lambda request: ended.append(request.outcome))
        waiting = asyncio.ensure_future(fetch(client, 0, max_wait=timedelta(seconds=300)))
        await soon(lambda: listener.agent.exchanges)
        assert [each.outcome for each in await listener.requests()] == ["pending"]
        waiting.cancel()
        await client.close()
        cursor, [seen] = await asyncio.to_thread(listener.control.follow, 0, 20)
        assert (cursor, seen.api, ended) == (1, "Fetch", ["unanswered"])

    run(test)


def test_no_records_pass_a_new_fault_in_a_fetch_that_was_waiting(run: Callable[[Test], None]) -> None:
    async def test(listener: FaultyListener, client: KafkaClient) -> None:
        waiting = asyncio.ensure_future(fetch(client, 0, max_wait=timedelta(seconds=300)))
        await soon(lambda: listener.agent.exchanges)
        await listener.add("Fetch", Action(kind="hold"))
        async with listener.client() as producer:
            produce(producer)
            assert not (await waiting).responses[0].partitions[0].records

    run(test)


@pytest.mark.job("slow")
def test_a_broker_serves_without_the_control_server_and_finds_it_again(run: Callable[[Test], None]) -> None:
    async def test(listener: FaultyListener, client: KafkaClient) -> None:
        held = await listener.add("Produce", Action(kind="hold"), times=None)
        produce(client)
        await held.wait()
        listener.control.close()
        produce(client)
        assert [await produced(client), await produced(client)] == [[0], [1]]
        listener.control.start()
        await soon(lambda: listener.agent._armed)
        produce(client)
        await held.wait(2)

    run(test)


def test_commands_return_their_results_and_errors(run: Callable[[Test], None]) -> None:
    async def double(arguments: dict[str, Any]) -> int:
        if not arguments:
            raise KafkaError("nothing to double")
        return 2 * int(arguments["number"])

    async def test(listener: FaultyListener, _: KafkaClient) -> None:
        listener.agent.commands["double"] = double
        call = partial(asyncio.to_thread, listener.control.call, "double")
        assert await call({"number": 4}) == {1: 8}
        with pytest.raises(ClusterStateError, match="broker 1: nothing to double"):
            await call()
        with pytest.raises(NodeStateError, match="broker 2 is down"):
            await call(broker=2)

    run(test)


def test_logins_are_seen_without_their_passwords_and_can_be_hit() -> None:
    cluster = MetadataCluster()
    cluster.become_controller()
    ann = ScramCredential.of_password("ann", ScramMechanism.SCRAM_SHA_256, "secret", b"salt").to_message()
    cluster.run(alter_scram_credentials=AlterScramCredentialsCommand(upsertions=[ann]))
    config = KafkaConfig((ListenerConfig(Address(HOST, 0), security=ListenerSecurity(sasl=SaslConfig(("PLAIN",)))),))

    async def log_in(client: KafkaClient) -> int:
        await client.call("api_versions", 3, client_software_name="raw", client_software_version="1.0")
        await client.call("sasl_handshake", 1, mechanism="PLAIN")
        return int((await client.call("sasl_authenticate", 2, auth_bytes=b"\0ann\0secret")).error_code)

    async def main() -> None:
        async with faulty_listener(Handlers(cluster).broker, config) as listener:
            await listener.add("SaslAuthenticate", error("SASL_AUTHENTICATION_FAILED"))
            await listener.add("Metadata", Action(kind="lose_request"), user="ann")
            async with listener.client() as first, listener.client() as second:
                assert (await log_in(first), await log_in(second)) == (ErrorCode.SASL_AUTHENTICATION_FAILED, 0)
                second.send("metadata", 1, topics=())
                assert await is_dropped(second)
            seen = await listener.requests()
            assert (len(seen), seen[-1].user, seen[-1].library) == (7, "ann", "raw 1.0")
            assert "secret" not in repr(seen)

    run_as_a_broker_does(main())
