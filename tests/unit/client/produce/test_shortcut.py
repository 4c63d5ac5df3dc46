"""Lone records over the Kafka port, which here reads and writes with kio in front of a fake broker."""

from __future__ import annotations

import asyncio
import datetime
import io
from collections.abc import Awaitable, Callable
from typing import Any

import pytest
from harness.fake_broker import FakeBroker, FakeCluster, ProduceFault, stored_headers
from harness.fake_controllers import until
from kio.schema.errors import ErrorCode as KioErrorCode
from kio.schema.produce.v13 import request as asked
from kio.schema.produce.v13 import response as told
from kio.serial import entity_reader, entity_writer
from klamm.client import AsyncProducer
from klamm.client.network.transport import Channels
from klamm.client.produce import produce_stream, shortcut
from klamm.client.security import Security
from klamm.proto import broker_pb2 as pb
from klamm.proto.errors import ErrorCode, IllegalStateError, InvalidRecordError

pytestmark = pytest.mark.slow

HOUR_MS = 3_600_000


class Scene:
    """A producer, and a Kafka port at the leader of both partitions of "orders"."""

    def __init__(self, cluster: FakeCluster, producer: AsyncProducer) -> None:
        self.cluster, self.producer = cluster, producer
        self.leader: FakeBroker = cluster.brokers[0]
        self.requests = self.connections = self.open_connections = self.sent = 0
        self.instead: bytes | None = None  # of the next response
        self.cluster_id, self.throttle_ms = cluster.cluster_id, 0
        self.stranger: Callable[[bytes], bytes | None] | None = None  # answers all requests; None closes

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections += 1
        self.open_connections += 1
        try:
            while response := await self._respond(
                await reader.readexactly(int.from_bytes(await reader.readexactly(4)))
            ):
                for piece in (response[:2], response[2:9], response[9:]):
                    writer.write(piece)
                    await asyncio.sleep(0.001)
        except (asyncio.IncompleteReadError, ConnectionError, asyncio.CancelledError):
            pass
        finally:
            self.open_connections -= 1
            writer.close()

    async def _respond(self, frame: bytes) -> bytes | None:
        self.requests += frame.startswith(bytes(2))
        if self.stranger is not None:
            return self.stranger(frame)
        if not frame.startswith(bytes(2)):  # ApiVersions or Metadata
            return (8 + len(self.cluster_id)).to_bytes(4) + len(self.cluster_id).to_bytes(8) + self.cluster_id.encode()
        header, size = entity_reader(asked.ProduceRequest.__header_schema__)(frame, 0)
        request, rest = entity_reader(asked.ProduceRequest)(frame, size)
        assert (header.client_id, request.acks, size + rest) == ("klamm", -1, len(frame))
        [topic] = request.topic_data
        [data] = topic.partition_data
        entry = {"topic": "orders", "topic_id": topic.topic_id.bytes, "current_leader_epoch": -1}
        batch = pb.PartitionProduceRequest(partition=data.index, records=data.records, **entry)
        if (response := await self.leader._produce(pb.ProduceRequest(acks=-1, partitions=[batch]))) is None:
            return None
        [result] = response.partitions
        hint = result.current_leader
        fields: Any = {"index": data.index, "base_offset": result.base_offset, "log_start_offset": 0}
        if result.HasField("current_leader"):
            fields["current_leader"] = told.LeaderIdAndEpoch(leader_id=hint.leader_id, leader_epoch=hint.leader_epoch)
        partition = told.PartitionProduceResponse(
            error_code=KioErrorCode(result.error_code),
            record_errors=(told.BatchIndexAndErrorMessage(batch_index=0),) if result.error_message else (),
            error_message=result.error_message or None,
            **fields,
        )
        topics = (told.TopicProduceResponse(topic_id=topic.topic_id, partition_responses=(partition,)),)
        body = io.BytesIO()
        body.write(bytes(5))
        entity_writer(told.ProduceResponse)(
            body,
            told.ProduceResponse(responses=topics, throttle_time=datetime.timedelta(milliseconds=self.throttle_ms)),
        )
        instead, self.instead = self.instead, None
        return instead or body.tell().to_bytes(4) + body.getvalue()

    async def send(self, partition: int = 0) -> Any:
        self.sent += partition == 0
        return await self.producer.send("orders", b"%d" % self.sent, partition=partition)

    async def send_alone(self, count: int = 1) -> None:
        for _ in range(count):
            assert (await (await self.send())).offset == self.sent - 1

    async def reach_the_port(self) -> None:
        before = self.requests
        while self.requests == before:
            await self.send_alone()

    async def hold_one(self) -> tuple[Any, asyncio.Event]:
        """Sends a record that waits at the Kafka port until the event is set."""
        await self.reach_the_port()
        held, before = asyncio.Event(), self.requests
        self.cluster.faults.append(ProduceFault(held=held))
        future = await self.send()
        await until(lambda: self.requests > before)
        return future, held

    def check_log(self) -> None:
        partition = self.cluster.partition("orders")
        assert partition.values() == [b"%d" % (number + 1) for number in range(self.sent)]
        assert {header.producer_epoch for header in stored_headers(partition)} == {0}


def run(body: Callable[[Scene], Awaitable[None]], *, is_reachable: bool = True, **arguments: Any) -> None:
    async def main() -> None:
        async with FakeCluster(2) as cluster, asyncio.timeout(30):
            cluster.create_topic("orders", 2)
            for partition in (0, 1):
                cluster.move_leader("orders", partition, 0)
            async with AsyncProducer(bootstrap_servers=cluster.bootstrap_servers, **arguments) as producer:
                scene = Scene(cluster, producer)
                server = await asyncio.start_server(scene.serve, "127.0.0.1")
                scene.leader.kafka_port = server.sockets[0].getsockname()[1]
                if not is_reachable:
                    server.close()
                try:
                    await body(scene)
                finally:
                    server.close()
                    await producer.close(0)
            await until(lambda: not scene.open_connections)

    asyncio.run(main())


@pytest.mark.parametrize(
    "fault",
    [
        ProduceFault(break_stream=True, append=True),
        ProduceFault(break_stream=True),
        ProduceFault(ErrorCode.REQUEST_TIMED_OUT, append=True),
        ProduceFault(ErrorCode.UNKNOWN_TOPIC_ID),
        b"HTTP/1.1 400 Bad Request\r\n\r\n",
        b"\0\0\0\7no more",
    ],
)
def test_a_failed_request_is_retried_over_grpc_with_its_sequence_number(fault: ProduceFault | bytes) -> None:
    async def body(scene: Scene) -> None:
        await scene.reach_the_port()
        before = scene.requests
        if isinstance(fault, bytes):
            scene.instead = fault
        else:
            scene.cluster.faults.append(fault)
        await scene.send_alone(20)
        assert (scene.requests, scene.connections) == (before + 1, 1)
        scene.check_log()

    run(body, retry_backoff_ms=1)


def test_a_request_that_times_out_and_arrives_late_is_written_once() -> None:
    async def body(scene: Scene) -> None:
        future, held = await scene.hold_one()
        await future
        held.set()
        await until(lambda: not scene.open_connections)
        scene.check_log()

    run(body, request_timeout_ms=500)


def test_later_records_wait_for_a_lone_one_only_in_its_partition() -> None:
    async def body(scene: Scene) -> None:
        _, held = await scene.hold_one()
        later = [await scene.send() for _ in range(3)]
        await (await scene.send(partition=1))
        assert not any(future.done() for future in later)
        assert len(scene.cluster.partition("orders").values()) == scene.sent - 4
        held.set()
        await scene.producer.flush()
        await scene.reach_the_port()
        assert scene.connections == 1
        scene.check_log()

    run(body, retry_backoff_ms=HOUR_MS)


def test_a_refusal_has_the_message_of_the_broker() -> None:
    async def body(scene: Scene) -> None:
        await scene.reach_the_port()
        scene.cluster.faults.append(ProduceFault(ErrorCode.INVALID_RECORD, message="it has no key"))
        with pytest.raises(InvalidRecordError, match=r"it has no key$"):
            await scene.send_alone()

    run(body)


def test_the_new_leader_is_asked_without_a_pause() -> None:
    async def body(scene: Scene) -> None:
        await scene.reach_the_port()
        scene.cluster.move_leader("orders", 0, 1)
        await scene.send_alone(10)
        scene.check_log()

    run(body, retry_backoff_ms=HOUR_MS)


def test_close_fails_the_record_in_flight() -> None:
    async def body(scene: Scene) -> None:
        future, held = await scene.hold_one()
        await scene.producer.close(0)
        assert isinstance(future.exception, IllegalStateError)
        held.set()

    run(body)


def test_an_idle_connection_is_replaced(monkeypatch: pytest.MonkeyPatch) -> None:
    async def body(scene: Scene) -> None:
        await scene.reach_the_port()
        with monkeypatch.context() as patch:
            patch.setattr(shortcut, "IDLE_S", -1)
            await scene.send_alone()
        await scene.reach_the_port()
        assert (scene.connections, scene.open_connections) == (2, 1)

    run(body)


@pytest.mark.parametrize(
    "arguments", [{"is_reachable": False}, {"enable_idempotence": False}, {"transactional_id": "t"}]
)
def test_other_producers_stay_with_grpc(arguments: dict[str, Any]) -> None:
    async def body(scene: Scene) -> None:
        if "transactional_id" in arguments:
            await scene.producer.init_transactions()
            await scene.producer.begin_transaction()
        await scene.send_alone(20)
        assert not scene.connections

    run(body, **arguments)


@pytest.mark.parametrize("kind", ["closes", "is silent", "echoes", "speaks HTTP", "is another cluster"])
def test_a_port_of_something_else_gets_no_record_and_is_left_alone(kind: str, monkeypatch: pytest.MonkeyPatch) -> None:
    strangers: dict[str, Any] = {
        "closes": lambda _: None,
        "is silent": lambda _: b"\0",
        "echoes": lambda frame: len(frame).to_bytes(4) + frame,
        "speaks HTTP": lambda _: b"HTTP/1.1 400 Bad Request\r\n\r\n",
    }
    monkeypatch.setattr(shortcut, "IDLE_S", -1)

    async def body(scene: Scene) -> None:
        scene.cluster_id, scene.stranger = "another", strangers.get(kind)
        while not scene.connections or (scene.open_connections and kind != "is silent"):
            await scene.send_alone()
        await scene.send_alone(20)
        assert (scene.requests, scene.connections) == (0, 1)
        scene.check_log()

    run(body)


def test_a_producer_that_rarely_sends_opens_no_connection(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(produce_stream, "IDLE_S", -1)

    async def body(scene: Scene) -> None:
        await scene.send_alone(20)
        assert not scene.connections

    run(body)


def test_a_throttled_producer_returns_to_grpc() -> None:
    async def body(scene: Scene) -> None:
        scene.throttle_ms = HOUR_MS
        await scene.reach_the_port()
        await scene.send_alone(10)
        assert scene.requests == 1

    run(body)


def test_a_record_in_flight_is_retried_when_the_login_ends() -> None:
    async def body(scene: Scene) -> None:
        future, held = await scene.hold_one()
        stream = scene.producer._core._sender._streams[0]
        stream._answered(stream._call, pb.ProduceResponse(login_has_ended=True))
        await future
        held.set()
        await until(lambda: not scene.open_connections)
        scene.check_log()

    run(body, request_timeout_ms=60_000)


@pytest.mark.parametrize(
    "security",
    [Security(security_protocol="SASL_PLAINTEXT", sasl_mechanism="PLAIN"), Security(security_protocol="SSL")],
)
def test_a_login_needs_tls_and_tls_needs_named_authorities(security: Security) -> None:
    async def main() -> None:
        assert not Channels("test", security).allows_shortcut

    asyncio.run(main())
