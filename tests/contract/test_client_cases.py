"""Special cases for client libraries (`broker/kafka/client_library.py`) that need a fault at an exact moment.

`python -m campaigns.holes` switches each case off, and checks that its test fails.
"""

import asyncio
import logging
import socket
from collections.abc import Awaitable, Callable
from contextlib import closing
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from typing import Any, cast

import pytest
from aiokafka import AIOKafkaProducer
from aiokafka.errors import OutOfOrderSequenceNumber
from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition
from confluent_kafka.admin import ClusterMetadata
from contract.kafka_clients import read
from contract.staged_broker import Stage, staged
from harness import consumer_groups
from harness.coordinator import commit_request, fetch_request, join_request
from harness.kafka_client import TIMEOUT_SECONDS, KafkaClient, part, produce_one
from harness.kafka_handlers import Handlers
from harness.kafka_listener import HOST, run_as_a_broker_does, serving, soon
from harness.metadata_cluster import cluster_of
from harness.record_batches import record_batch
from harness.strange_batches import batch, record
from kafka import KafkaAdminClient, KafkaConsumer
from klamm.broker.coordination.keys import partition_of
from klamm.broker.groups.group_request import GroupState, OffsetFetchRequest, OffsetFetchResult
from klamm.broker.kafka import connection, stalled_producers
from klamm.broker.kafka.sasl_login import SaslLogin
from klamm.broker.listeners import KafkaConfig, ListenerConfig, ListenerSecurity
from klamm.broker.replication.refused_batches import GIVEN_UP_AFTER_MS
from klamm.broker.security.sasl.config import SaslConfig
from klamm.cluster.security.scram_credential import ScramCredential, ScramMechanism
from klamm.node.process.system_clock import SystemClock
from klamm.node.settings.node_config import Address
from klamm.proto.command_pb2 import AlterScramCredentialsCommand
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import BrokerId

OFFSETS = "__consumer_offsets"
CRASHED = BrokerId(2)


def run(folder: Path, scenario: Callable[[Stage], Awaitable[None]]) -> None:
    async def main() -> None:
        async with staged(folder) as stage:
            await scenario(stage)

    run_as_a_broker_does(main())


async def metadata_of(client: Producer, topic: str) -> ClusterMetadata:
    return await asyncio.to_thread(client.list_topics, topic, TIMEOUT_SECONDS)


# --- idempotent producers ---


class IdempotentProducer:
    """librdkafka, with a batch for each record."""

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self.client = Producer(stage.librdkafka(enable_idempotence=True, linger_ms=0, retry_backoff_ms=10))
        self._reports: list[tuple[KafkaError | None, int | None]] = []

    def send(self) -> None:
        self.client.produce(
            "t", b"v", partition=0, on_delivery=lambda error, sent: self._reports.append((error, sent.offset()))
        )

    async def assert_two_records_written_once_and_in_order(self) -> None:
        assert await asyncio.to_thread(self.client.flush, TIMEOUT_SECONDS) == 0
        assert self._reports == [(None, 0), (None, 1)]
        stored = [(header.producer_epoch, header.base_sequence) for header in self._stage.stored("t")]
        assert stored == [(0, 0), (0, 1)]


@pytest.mark.hole("overtaking-batch")
@pytest.mark.rules("17")
def test_librdkafka_loses_no_batch_that_was_refused_while_the_next_was_in_flight(tmp_path: Path) -> None:
    async def scenario(stage: Stage) -> None:
        gate, producer = stage.gates[1], IdempotentProducer(stage)
        stage.cluster.create_topic("t", assignments=[[1]])  # clients see it, but the broker does not lead yet
        gate.holds_produce = True
        producer.send()
        first = await gate.next_held()
        producer.send()
        second = await gate.next_held()
        gate.holds_produce = False
        refusal = await gate.deliver(first)
        await stage.broker.replay()
        first.client.write(refusal + await gate.deliver(second))
        await producer.assert_two_records_written_once_and_in_order()

    run(tmp_path, scenario)


@pytest.mark.hole("unknown-producer", "early-batch")
@pytest.mark.rules("17")
def test_librdkafka_loses_no_batch_that_the_old_leader_never_answered(tmp_path: Path) -> None:
    """It usually waits for the old leader, but not always. So here the gate takes its second batch to the new one."""

    async def scenario(stage: Stage) -> None:
        await stage.broker.create_topic("t", [2, 1])
        producer = IdempotentProducer(stage)
        gate = stage.gates[2]
        gate.holds_produce = True
        producer.send()
        await gate.next_held()
        producer.send()
        second = await gate.next_held()
        await stage.hand_over("t")
        await metadata_of(producer.client, "t")
        second.client.write(await gate.deliver(second))
        second.client.close()
        await producer.assert_two_records_written_once_and_in_order()

    run(tmp_path, scenario)


@pytest.mark.hole("any-sequence-after-a-minute")
def test_aiokafka_can_write_again_a_minute_after_its_sequence_was_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def scenario(stage: Stage) -> None:
        await stage.broker.create_topic("t", [1])
        async with AIOKafkaProducer(
            bootstrap_servers=stage.servers, enable_idempotence=True, retry_backoff_ms=10
        ) as producer:
            await producer.send_and_wait("t", b"in the first topic of this name")
            stage.cluster.delete_topic("t")
            await stage.broker.create_topic("t", [2, 1])
            await stage.hand_over("t")
            with pytest.raises(OutOfOrderSequenceNumber):
                await producer.send_and_wait("t", b"refused")
            now_ms = SystemClock.monotonic_ms
            monkeypatch.setattr(SystemClock, "monotonic_ms", lambda clock: now_ms(clock) + GIVEN_UP_AFTER_MS)
            assert (await producer.send_and_wait("t", b"accepted")).offset == 0

    run(tmp_path, scenario)


@pytest.mark.hole("record-attributes")
def test_no_producer_can_write_a_record_that_kafka_python_misreads(tmp_path: Path) -> None:
    async def scenario(stage: Stage) -> None:
        await stage.broker.create_topic("t")
        now_ms = SystemClock().wall_ms()
        async with KafkaClient.connect(HOST, stage.port) as client:
            plain = record()  # its length takes one byte, and its attributes follow
            for one in (plain[:1] + b"\x80" + plain[2:], plain):
                await produce_one(client, "t", batch(one, 1, now_ms=now_ms))

        def consume() -> list[tuple[int, bytes, bytes]]:
            config = {"auto_offset_reset": "earliest", "fetch_max_wait_ms": 10}
            with closing(KafkaConsumer("t", bootstrap_servers=stage.servers, **config)) as consumer:
                return [(each.offset, each.key, each.value) for each in read(consumer, 1)]

        assert await asyncio.to_thread(consume) == [(0, b"k", b"value")]

    run(tmp_path, scenario)


# --- brokers that fail ---


async def crash_broker_2_during(stage: Stage, asking: asyncio.Future[Any], monkeypatch: pytest.MonkeyPatch) -> None:
    """Broker 1 has lost broker 2. The controllers react once a client waits for that, or has got its response."""
    lost_leaders, waited = stage.broker.context.lost_leaders, asyncio.Event()
    wait = lost_leaders.wait_for_successor

    async def spy(leader_id: BrokerId) -> bool:
        waited.set()
        return await wait(leader_id)

    monkeypatch.setattr(lost_leaders, "wait_for_successor", spy)
    lost_leaders.lost(CRASHED)
    await soon(lambda: waited.is_set() or asking.done())
    stage.cluster.fence(CRASHED)
    await stage.broker.replay()
    lost_leaders.look_again()


@pytest.mark.hole("wait-for-new-leader", "crashed-broker-listed")
def test_librdkafka_gets_the_new_leader_while_the_crashed_one_is_still_listed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def scenario(stage: Stage) -> None:
        await stage.broker.create_topic("t", [2, 1])
        asking = asyncio.ensure_future(metadata_of(Producer(stage.librdkafka()), "t"))
        await crash_broker_2_during(stage, asking, monkeypatch)
        metadata = await asking
        assert metadata.topics["t"].partitions[0].leader == 1
        assert set(metadata.brokers) == {1, 2}

    run(tmp_path, scenario)


@pytest.mark.hole("wait-for-new-coordinator")
def test_librdkafka_is_never_sent_to_a_coordinator_that_has_crashed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.DEBUG, "librdkafka")

    async def scenario(stage: Stage) -> None:
        await stage.broker.create_topic(OFFSETS, [2, 1], cleanup_policy="compact")
        config = stage.librdkafka(group_id="g", debug="cgrp") | {"log_level": 7}
        consumer = Consumer(config, logger=logging.getLogger("librdkafka"))

        def coordinators() -> list[str]:
            consumer.poll(0)  # hands on the log
            return [line.rpartition(" id ")[2] for line in caplog.messages if '"g" coordinator is ' in line]

        asking = asyncio.ensure_future(soon(coordinators))
        await crash_broker_2_during(stage, asking, monkeypatch)
        await asking
        found = set(coordinators())
        await asyncio.to_thread(consumer.close)
        assert found == {"1"}

    run(tmp_path, scenario)


@pytest.mark.hole("wake-stalled-producer")
def test_librdkafka_is_disconnected_if_it_is_silent_in_a_transaction_after_a_coordinator_has_left(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """The broker cannot tell this producer from one that waits for the old coordinator. Its transaction goes on."""
    monkeypatch.setattr(stalled_producers, "SILENCE_SECONDS", 0.01)
    caplog.set_level(logging.INFO)

    async def scenario(stage: Stage) -> None:
        await stage.broker.create_topic("t")
        replicas = [[1] if number == partition_of("g", 2) else [2] for number in range(2)]
        await stage.broker.create_topic(OFFSETS, *replicas, cleanup_policy="compact")
        await stage.create_state_topic("__transaction_state")
        producer = Producer(stage.librdkafka(transactional_id="copier", reconnect_backoff_ms=10, retry_backoff_ms=10))
        consumer = Consumer(stage.librdkafka(group_id="g"))
        group = await asyncio.to_thread(consumer.consumer_group_metadata)
        await asyncio.to_thread(consumer.close)

        async def send(offset: int) -> None:
            offsets = [TopicPartition("t", 0, offset)]
            await asyncio.to_thread(producer.send_offsets_to_transaction, offsets, group, TIMEOUT_SECONDS)

        await asyncio.to_thread(producer.init_transactions, TIMEOUT_SECONDS)
        await asyncio.to_thread(producer.begin_transaction)
        await send(1)
        stage.cluster.fence(CRASHED)
        await stage.broker.replay()
        await send(2)
        await soon(lambda: "former group coordinator" in caplog.text)
        await asyncio.to_thread(producer.commit_transaction, TIMEOUT_SECONDS)

    run(tmp_path, scenario)


@pytest.mark.hole("all-brokers-fenced")
def test_librdkafka_keeps_a_broker_to_ask_while_all_are_fenced(tmp_path: Path) -> None:
    async def scenario(stage: Stage) -> None:
        await stage.broker.create_topic("t")
        stage.cluster.fence(1, 2)
        assert set((await metadata_of(Producer(stage.librdkafka()), "t")).brokers) == {1}

    run(tmp_path, scenario)


# --- connections and logins ---


@pytest.mark.hole("no-tls-alert")
def test_librdkafka_with_tls_is_disconnected_without_an_alert(tmp_path: Path) -> None:
    async def scenario(stage: Stage) -> None:
        errors: list[KafkaError] = []
        servers = f"{HOST}:{stage.port}"
        client = Producer(
            stage.librdkafka(bootstrap_servers=servers, security_protocol="SSL") | {"error_cb": errors.append}
        )
        await soon(lambda: client.poll(0) >= 0 and errors)
        # It adds "connecting to a PLAINTEXT broker listener?" unless the connection is closed before its first read.
        assert "Disconnected" in errors[0].str()

    run(tmp_path, scenario)


@pytest.mark.hole("close-delay")
def test_kafka_python_logs_the_reason_of_every_failed_login(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(connection, "_CLOSE_DELAY_SECONDS", 3_600)  # enough, however busy the machine is
    cluster = cluster_of(1)
    context = Handlers(cluster).broker
    sasl = ListenerSecurity(sasl=SaslConfig(("PLAIN",), failure_delay_ms=1))
    listener = ListenerConfig(Address(HOST, 0), security=sasl)

    def log_in(port: int) -> None:
        KafkaAdminClient(
            bootstrap_servers=f"{HOST}:{port}",
            security_protocol="SASL_PLAINTEXT",
            sasl_mechanism="PLAIN",
            sasl_plain_username="ann",
            sasl_plain_password="secret",
            reconnect_backoff_ms=5,
            reconnect_backoff_max_ms=5,
        ).close()

    async def main() -> None:
        async with serving(context, KafkaConfig((listener,))) as served:
            refuse = SaslLogin._refuse

            def refuse_corked(*arguments: Any) -> Any:
                """If the broker closes at once, the client gets the response and the end together."""
                for each in served.listener.limits.connections:
                    transport = cast(connection.Connection, each)._transport
                    transport.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 1)
                return refuse(*arguments)

            monkeypatch.setattr(SaslLogin, "_refuse", refuse_corked)
            trying = asyncio.ensure_future(asyncio.to_thread(log_in, served.port))
            await soon(lambda: sum(context.login_counts.failed.values()) >= 1)
            user = ScramCredential.of_password("ann", ScramMechanism.SCRAM_SHA_256, "secret", b"salt")
            cluster.run(alter_scram_credentials=AlterScramCredentialsCommand(upsertions=[user.to_message()]))
            await trying

    run_as_a_broker_does(main())
    warnings = [each.getMessage() for each in caplog.records if each.name == "kafka.net.manager"]
    assert sum("invalid credentials" in line for line in warnings) == sum(context.login_counts.failed.values())


# --- groups ---


@pytest.mark.hole("offset-fetch-reconnect")
def test_librdkafka_gets_its_offsets_although_the_coordinator_has_just_moved(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def scenario(stage: Stage) -> None:
        groups = stage.broker.groups
        await stage.broker.create_topic("t")
        await stage.create_state_topic(OFFSETS)
        await groups.commit_offsets(commit_request("g", {("t", 0): 5}))

        async def refuse_once(request: OffsetFetchRequest) -> OffsetFetchResult:
            monkeypatch.undo()
            return OffsetFetchResult(ErrorCode.NOT_COORDINATOR)

        monkeypatch.setattr(groups, "fetch_offsets", refuse_once)
        consumer = Consumer(stage.librdkafka(group_id="g", reconnect_backoff_ms=10))
        try:
            (found,) = await asyncio.to_thread(consumer.committed, [TopicPartition("t", 0)], TIMEOUT_SECONDS)
        finally:
            await asyncio.to_thread(consumer.close)
        assert found.offset == 5

    run(tmp_path, scenario)


@pytest.mark.hole("join-of-replaced-group")
def test_librdkafka_reports_no_error_if_the_group_changes_its_type_during_a_join(tmp_path: Path) -> None:
    async def scenario(stage: Stage) -> None:
        groups = stage.broker.groups
        await stage.broker.create_topic("t")
        await stage.create_state_topic(OFFSETS)
        await groups.join(replace(join_request("g", session_timeout_ms=60_000), rebalance_timeout_ms=60_000))
        (classic,) = groups.groups()
        assignments: list[list[TopicPartition]] = []
        errors: list[Message] = []
        consumer = Consumer(stage.librdkafka(group_id="g", partition_assignment_strategy="range", retry_backoff_ms=10))
        consumer.subscribe(["t"], on_assign=lambda _, partitions: assignments.append(partitions))

        def has_an_outcome() -> bool:
            errors.extend(consumer.consume(timeout=0))  # the topic has no records
            return bool(assignments or errors)

        try:
            await soon(lambda: classic.member_count == 2)  # it waits for the first member, which never joins again
            assert classic.state is GroupState.PREPARING_REBALANCE
            assert not (await groups.consumer_group_heartbeat(consumer_groups.join_request("new", "t"))).error
            await soon(has_an_outcome)
            assert [str(message.error()) for message in errors] == []
        finally:
            await asyncio.to_thread(consumer.close)

    run(tmp_path, scenario)


# --- libraries that do not run here: their requests are replayed ---


@pytest.mark.hole("lost-heartbeat-response")
def test_librdkafka_keeps_its_partitions_and_gets_new_ones_if_the_response_to_a_heartbeat_is_lost(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After a time-out it sends the old epoch and no other field, as if the response had said nothing."""

    async def scenario(stage: Stage) -> None:
        await stage.broker.create_topic("t", [1])
        await stage.create_state_topic(OFFSETS)
        heartbeat, withheld = stage.broker.groups.consumer_group_heartbeat, []

        async def withhold_once(request: Any, *more: Any) -> Any:
            result = await heartbeat(request, *more)
            if withheld or sum(map(len, (result.assignment or {}).values())) < 2:
                return result
            withheld.append(result)
            return replace(result, member_epoch=request.member_epoch, assignment=None)

        async def poll_until_it_has(count: int) -> None:
            async with asyncio.timeout(TIMEOUT_SECONDS):
                while len(consumer.assignment()) < count:
                    await asyncio.to_thread(consumer.poll, 0.02)

        monkeypatch.setattr(stage.broker.groups, "consumer_group_heartbeat", withhold_once)
        consumer, lost = Consumer(stage.librdkafka(group_id="g", group_protocol="consumer")), list[Any]()
        try:
            consumer.subscribe(["t"], on_lost=lambda _, partitions: lost.extend(partitions))
            await poll_until_it_has(1)
            stage.cluster.add_partitions("t", 2, {1: [1]})
            await stage.broker.replay()
            await poll_until_it_has(2)
            assert withheld and not lost
        finally:
            await asyncio.to_thread(consumer.close)

    run(tmp_path, scenario)


@pytest.mark.hole("leader-epoch-0")
def test_a_commit_of_sarama_with_leader_epoch_0_counts_in_a_topic_that_began_later(tmp_path: Path) -> None:
    async def scenario(stage: Stage) -> None:
        await stage.broker.create_topic("t")
        stage.cluster.delete_topic("t")
        await stage.broker.create_topic("t")
        assert stage.cluster.partition("t").first_leader_epoch > 0
        await stage.create_state_topic(OFFSETS)
        fields = {"partition_index": 0, "committed_offset": 5, "committed_leader_epoch": 0, "committed_metadata": ""}
        partition = part("offset_commit", 7, "OffsetCommitRequestPartition", **fields)
        topic = part("offset_commit", 7, "OffsetCommitRequestTopic", name="t", partitions=(partition,))
        async with KafkaClient.connect(HOST, stage.port, "sarama") as client:
            response = await client.call("offset_commit", 7, group_id="g", member_id="", topics=(topic,))
        assert not response.topics[0].partitions[0].error_code
        (fetched,) = (await stage.broker.groups.fetch_offsets(fetch_request("g", ("t", 0)))).offsets
        assert (fetched.offset, fetched.leader_epoch) == (5, None)

    run(tmp_path, scenario)


@pytest.mark.hole("repeated-commit")
def test_flinks_sink_can_repeat_a_commit_with_the_older_protocol(tmp_path: Path) -> None:
    """After a crash it restores the producer id and epoch in a new client, which knows only the older protocol."""

    async def scenario(stage: Stage) -> None:
        await stage.broker.create_topic("t")
        await stage.create_state_topic("__transaction_state")
        minute, named = timedelta(minutes=1), {"transactional_id": "sink"}
        async with KafkaClient.connect(HOST, stage.port) as client:
            given = await client.call("init_producer_id", 5, **named, transaction_timeout=minute)
            producer = {"producer_id": given.producer_id, "producer_epoch": given.producer_epoch}
            records = record_batch(timestamps=SystemClock().wall_ms(), **producer, base_sequence=0, transactional=True)
            data = part("produce", 12, "PartitionProduceData", index=0, records=bytes(records))
            topic = part("produce", 12, "TopicProduceData", name="t", partition_data=(data,))
            written = await client.call("produce", 12, **named, acks=-1, timeout=minute, topic_data=(topic,))
            assert not written.responses[0].partition_responses[0].error_code
            assert not (await client.call("end_txn", 5, **named, **producer, committed=True)).error_code
        async with KafkaClient.connect(HOST, stage.port) as restarted:
            assert not (await restarted.call("end_txn", 4, **named, **producer, committed=True)).error_code

    run(tmp_path, scenario)
