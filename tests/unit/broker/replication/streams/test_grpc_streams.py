"""Replication over real gRPC on a free port: a leader, two followers, and streams that break."""

import asyncio
import logging
import time
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast
from uuid import UUID

import grpc.aio
import pytest
from harness.kafka_listener import run_as_a_broker_does
from harness.record_batches import record_batch
from klamm.broker.log.disks.log_dirs import LogDirs
from klamm.broker.log.folder.manager import LogManager
from klamm.broker.replication.partition_request import PartitionProduce
from klamm.broker.replication.replica_manager import ReplicaManager
from klamm.broker.replication.streams.leader_session import AHEAD_POSITIONS_MAX
from klamm.broker.replication.streams.service import ReplicationServicer, _OpenStream
from klamm.cluster.image import MetadataImage
from klamm.node.process.log_format import should_log
from klamm.node.process.system_clock import SystemClock
from klamm.proto.command_pb2 import Command, CommandResponse
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import BrokerEpoch, BrokerId
from klamm.proto.metadata_pb2 import Endpoint, MetadataRecord, PartitionRecord, RegisterBrokerRecord, TopicRecord
from klamm.proto.replication_pb2 import ReplicaFetchRequest, ReplicaPosition
from klamm.proto.replication_pb2_grpc import ReplicationStub
from klamm.transport.channels import broker_server

pytestmark = pytest.mark.job("slow")

TOPIC_ID = UUID(int=77).bytes
PARTITIONS = 3


class Node:
    """A broker's replication: a replica manager, and a gRPC server in front of it."""

    def __init__(self, broker_id: int, folder: Path) -> None:
        self.broker_id = BrokerId(broker_id)
        clock = SystemClock()
        self.log_manager = LogManager.open(folder / str(broker_id), node_id=self.broker_id, clock=clock)
        self.manager = ReplicaManager(
            broker_id=self.broker_id,
            log_dirs=LogDirs([self.log_manager]),
            clock=clock,
            broker_epoch=lambda: BrokerEpoch(broker_id),
            submit=self._submit,
        )
        self.server: grpc.aio.Server | None = None
        self.port = 0
        self.image = MetadataImage.empty()

    @staticmethod
    async def _submit(command: Command) -> CommandResponse:
        await asyncio.sleep(0.1)
        return CommandResponse(error_code=ErrorCode.REQUEST_TIMED_OUT)

    async def listen(self) -> None:
        self.server = broker_server()
        ReplicationServicer(self.manager.streams).add_to(self.server)
        self.port = self.server.add_insecure_port(f"127.0.0.1:{self.port}")
        await self.server.start()

    async def stop_listening(self) -> None:
        assert self.server is not None
        await self.server.stop(None)

    async def on(self, image: MetadataImage) -> None:
        old, self.image = self.image, image
        await self.manager.assignment.on_metadata(old, image)

    async def stop(self) -> None:
        await self.manager.shutdown()
        await self.stop_listening()
        await self.log_manager.shutdown(clean=False)


def image_of(nodes: list[Node], leader: int, epoch: int) -> MetadataImage:
    records = [
        MetadataRecord(
            register_broker=RegisterBrokerRecord(
                broker_id=node.broker_id,
                incarnation_id=b"i" * 16,
                broker_epoch=node.broker_id,
                endpoints=[Endpoint(name="GRPC", host="127.0.0.1", port=node.port)],
                log_dir_id=b"d" * 16,
            )
        )
        for node in nodes
    ]
    records.append(MetadataRecord(topic=TopicRecord(name="t", topic_id=TOPIC_ID)))
    ids = [node.broker_id for node in nodes]
    records += [
        MetadataRecord(
            partition=PartitionRecord(
                topic_id=TOPIC_ID,
                partition=number,
                replicas=ids,
                isr=ids,
                leader=leader,
                leader_epoch=epoch,
                partition_epoch=epoch,
                last_known_leader=-1,
            )
        )
        for number in range(PARTITIONS)
    ]
    return MetadataImage.empty().replay(records, len(records))


async def until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 20
    while not condition():
        assert time.monotonic() < deadline
        await asyncio.sleep(0.005)


async def produce(node: Node, number: int, timeout_ms: int = 10_000) -> ErrorCode:
    batch = bytes(record_batch([b"x" * 1000], timestamps=int(time.time() * 1000)))
    [outcome] = await node.manager.appender.produce([PartitionProduce("t", None, number, None, batch)], -1, timeout_ms)
    return outcome.error


def end_of(node: Node, number: int) -> int:
    partition = node.manager.partitions.get("t", number)
    assert partition is not None
    return partition.log.log_end_offset


def test_records_cross_break_and_change_direction(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    async def main() -> None:
        nodes = [Node(number, tmp_path) for number in (1, 2, 3)]
        for node in nodes:
            await node.listen()
            await node.manager.start()
        image = image_of(nodes, leader=1, epoch=0)
        for node in nodes:
            await node.on(image)
        errors = await asyncio.gather(*(produce(nodes[0], number % PARTITIONS) for number in range(300)))
        assert set(errors) == {ErrorCode.NONE}
        assert [[end_of(node, number) for number in range(PARTITIONS)] for node in nodes] == [[100] * PARTITIONS] * 3

        await nodes[0].stop_listening()  # every stream breaks
        waiting = asyncio.ensure_future(produce(nodes[0], 0))
        await asyncio.sleep(0.1)
        assert not waiting.done()
        await nodes[0].listen()
        assert await waiting is ErrorCode.NONE

        image = image_of(nodes, leader=2, epoch=1)
        for node in nodes[1:]:
            await node.on(image)
        late = asyncio.ensure_future(produce(nodes[1], 1))  # broker 1 does not know its new role, and does not fetch
        await asyncio.sleep(0.05)
        assert not late.done()
        assert await produce(nodes[0], 1, timeout_ms=50) is ErrorCode.REQUEST_TIMED_OUT  # and commits nothing
        await nodes[0].on(image)
        assert await late is ErrorCode.NONE
        await until(lambda: {end_of(node, 1) for node in nodes} == {101})
        for node in nodes:
            await node.stop()

    caplog.handler.addFilter(should_log)  # as in the log of a node: gRPC reports every call whose client has gone
    try:
        with caplog.at_level(logging.ERROR):
            asyncio.run(main())
    finally:
        caplog.handler.removeFilter(should_log)
    assert not [record for record in caplog.records if record.levelno >= logging.ERROR]


@pytest.mark.hole("1-made-up-epoch")
async def test_an_epoch_that_nobody_was_given_displaces_no_follower(tmp_path: Path) -> None:
    nodes = [Node(number, tmp_path) for number in (1, 2)]
    for node in nodes:
        await node.listen()
        await node.manager.start()
    image = image_of(nodes, leader=1, epoch=0)
    for node in nodes:
        await node.on(image)
    assert await produce(nodes[0], 0) is ErrorCode.NONE
    async with grpc.aio.insecure_channel(f"127.0.0.1:{nodes[0].port}") as channel:
        impostor = ReplicationStub(channel).Replicate()
        await impostor.write(ReplicaFetchRequest(broker_id=2, broker_epoch=2**40, credit_bytes=1))
        for _ in range(10):  # with acks=all, by the real follower
            assert await produce(nodes[0], 0) is ErrorCode.NONE
        impostor.cancel()
    for node in nodes:
        await node.stop()


async def test_a_stream_about_far_more_partitions_than_there_are_is_refused(tmp_path: Path) -> None:
    nodes = [Node(number, tmp_path) for number in (1, 2)]
    await nodes[0].listen()
    await nodes[0].manager.start()
    await nodes[0].on(image_of(nodes, leader=1, epoch=0))
    unknown = [ReplicaPosition(topic_id=bytes(16), partition=number) for number in range(AHEAD_POSITIONS_MAX)]
    async with grpc.aio.insecure_channel(f"127.0.0.1:{nodes[0].port}") as channel:
        stream = ReplicationStub(channel).Replicate()
        for _ in range(2):
            await stream.write(ReplicaFetchRequest(broker_id=2, broker_epoch=2, positions=unknown))
        assert (await stream.read()).error_code == ErrorCode.INVALID_REQUEST
        assert await stream.read() is grpc.aio.EOF
    await nodes[0].stop()
    await nodes[1].log_manager.shutdown(clean=False)


def test_a_stream_outlives_two_delays_that_are_shorter_than_the_event_loops_clock() -> None:
    """Brokers run on uvloop, whose handle for such a delay does not know when it is due."""

    async def main() -> None:
        ends = asyncio.Event()
        stream = _OpenStream(cast(Any, None))
        stream.session = cast(Any, SimpleNamespace(time_passed=ends.set))
        stream.wake_later(0)
        stream.wake_later(60_000)
        async with asyncio.timeout(20):
            await ends.wait()

    run_as_a_broker_does(main())
