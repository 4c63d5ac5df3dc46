"""The controller's gRPC service: following the metadata from any offset, and describing the quorum."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

import grpc
import grpc.aio
import pytest
from harness.fake_controllers import until
from harness.one_controller import OneController, create_command, register_command
from klamm.client.network.quorum import quorum_info
from klamm.cluster.image import MetadataImage
from klamm.cluster.records import config_record
from klamm.controller.metadata_log import MetadataLog
from klamm.proto.controller_pb2 import DescribeQuorumRequest, FollowMetadataRequest
from klamm.proto.controller_pb2_grpc import ControllerStub, add_ControllerServicer_to_server
from klamm.proto.errors import ErrorCode
from klamm.proto.metadata_pb2 import MetadataBatch


@asynccontextmanager
async def serving(node: OneController) -> AsyncIterator[ControllerStub]:
    server = grpc.aio.server(options=(("grpc.so_reuseport", 0),))
    port = server.add_insecure_port("127.0.0.1:0")
    add_ControllerServicer_to_server(node.service, server)
    await server.start()
    async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel:
        yield ControllerStub(channel)
    await node.stop()
    await server.stop(0.5)


async def run(test: Callable[[OneController, ControllerStub], Awaitable[None]], log: MetadataLog | None = None) -> None:
    node = OneController(log=log)
    async with serving(node) as stub:
        node.raft.lead()
        await until(lambda: node.controller.is_active)
        await test(node, stub)


def replay(image: MetadataImage, batch: MetadataBatch) -> MetadataImage:
    if batch.is_snapshot and not image.cluster_id:
        image = MetadataImage.empty()
    return image.replay(batch.records, batch.end_offset)


async def test_committed_records_come_at_once_and_from_the_offset_asked_for() -> None:
    async def test(node: OneController, stub: ControllerStub) -> None:
        call = stub.FollowMetadata(FollowMetadataRequest(broker_id=1))
        batch = await call.read()
        assert (batch.base_offset, batch.end_offset) == (0, 2)
        await node.submit(register_command())
        batch = await asyncio.wait_for(call.read(), 5)
        assert batch.base_offset == 2
        late = stub.FollowMetadata(FollowMetadataRequest(broker_id=2, next_offset=1))
        batch = await late.read()
        assert (batch.base_offset, batch.end_offset) == (1, 3)
        ahead = stub.FollowMetadata(FollowMetadataRequest(broker_id=3, next_offset=4))
        reading = asyncio.ensure_future(ahead.read())
        await node.submit(create_command())  # refused, as no broker is unfenced: nothing is committed
        await asyncio.sleep(0.02)
        assert not reading.done()
        for each in (call, late, ahead):
            each.cancel()
        reading.cancel()

    await run(test)


async def test_the_controller_stops_waiting_for_a_command_before_its_caller_does() -> None:
    """grpcio 1.86.1 sends the first timeout again in place of the second, which is less than 3 % shorter."""

    async def test(node: OneController, stub: ControllerStub) -> None:
        for timeout_ms in (24_000, 23_400):
            await stub.Submit(create_command(request=timeout_ms.to_bytes(16)), timeout=timeout_ms / 1000)
            assert 0 < node.raft.last_timeout_ms < timeout_ms

    await run(test)


async def test_another_cluster_is_refused() -> None:
    async def test(node: OneController, stub: ControllerStub) -> None:
        call = stub.FollowMetadata(FollowMetadataRequest(broker_id=1, cluster_id="x" * 22))
        with pytest.raises(grpc.aio.AioRpcError) as refused:
            await call.read()
        assert refused.value.code() is grpc.StatusCode.FAILED_PRECONDITION
        trailing = dict(refused.value.trailing_metadata() or ())
        assert trailing["klamm-error-code"] == str(int(ErrorCode.INCONSISTENT_CLUSTER_ID))
        with pytest.raises(grpc.aio.AioRpcError):
            await stub.FollowMetadata(FollowMetadataRequest(next_offset=-1)).read()

    await run(test)


async def test_who_is_behind_the_tail_gets_a_snapshot_and_then_the_rest() -> None:
    async def test(node: OneController, stub: ControllerStub) -> None:
        for number in range(50):
            alter = create_command(request=number.to_bytes(16))
            alter.ClearField("create_topics")
            resource = alter.incremental_alter_configs.resources.add(resource_type=4, resource_name="")
            resource.configs.add(name="log.retention.ms", value=str(number))
            assert (await node.submit(alter)).error_code == 0
        call = stub.FollowMetadata(FollowMetadataRequest(broker_id=1, next_offset=1))
        snapshot = await call.read()
        assert snapshot.is_snapshot
        assert snapshot.last_of_snapshot
        image = replay(MetadataImage.empty(), snapshot)
        assert image == node.machine.image
        await node.submit(register_command())
        image = replay(image, await call.read())
        assert image == node.machine.image
        call.cancel()

    await run(test, MetadataLog(records_max=10))


@pytest.mark.job("slow")
async def test_a_reader_that_stops_reading_costs_no_memory_and_catches_up() -> None:
    async def test(node: OneController, stub: ControllerStub) -> None:
        call = stub.FollowMetadata(FollowMetadataRequest(broker_id=1))
        image = replay(MetadataImage.empty(), await call.read())
        end_offset = node.machine.image.end_offset
        # 45 MB is more than gRPC and the kernel buffer for a client that does not read. The image is one batch.
        values = [config_record(4, "", f"key-{number % 3}", "x" * 15_000) for number in range(3_000)]
        for start in range(0, len(values), 50):
            records = values[start : start + 50]
            end_offset += len(records)
            node.machine._state = _with(node, records, end_offset)
            node.machine.log.append(records)
            await asyncio.sleep(0)
        assert node.machine.log.end_offset - node.machine.log.start_offset <= 500
        snapshots = 0
        while image.end_offset < end_offset:
            batch = await asyncio.wait_for(call.read(), 10)
            snapshots += batch.is_snapshot
            image = replay(MetadataImage.empty() if batch.is_snapshot else image, batch)
        assert snapshots >= 1
        assert image == node.machine.image
        call.cancel()

    await run(test, MetadataLog(records_max=500))


def _with(node: OneController, records, end_offset):  # type: ignore[no-untyped-def]
    from dataclasses import replace

    return replace(node.machine.state, image=node.machine.image.replay(records, end_offset))


async def test_the_quorum_is_described() -> None:
    async def test(node: OneController, stub: ControllerStub) -> None:
        response = await stub.DescribeQuorum(DescribeQuorumRequest())
        assert (response.controller_id, response.active_controller_id, response.controller_epoch) == (0, 0, 1)
        assert response.ready
        assert response.voter
        assert response.metadata_end_offset == 2
        assert response.cluster_id == node.machine.image.cluster_id
        own, other = response.nodes
        assert (own.reachable, own.lag, own.is_leader) == (True, 0, True)
        assert (other.reachable, other.lag, other.is_leader) == (False, 3, False)
        quorum = quorum_info(response)
        assert [each.last_heard_ms for each in quorum.nodes] == [9_000, 9_000]
        assert [quorum.seconds_since_caught_up(each) for each in quorum.nodes] == [0, 2]
        node.raft.follow(1)
        response = await stub.DescribeQuorum(DescribeQuorumRequest())
        assert (response.active_controller_id, response.ready) == (1, True)
        assert [n.is_leader for n in response.nodes] == [False, True]
        assert [n.lag for n in response.nodes] == [-1, -1]
        assert [each.last_caught_up_ms for each in quorum_info(response).nodes] == [None, None]

    await run(test)
