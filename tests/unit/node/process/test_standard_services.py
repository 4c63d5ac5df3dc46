"""Health checks and reflection, asked by the clients of gRPC's own packages."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

import grpc
import grpc.aio
import pytest
from google.protobuf.descriptor_pool import DescriptorPool
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha import reflection_pb2, reflection_pb2_grpc
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import ProtoReflectionDescriptorDatabase
from klamm.node.process.standard_services import Health, add_standard_services
from klamm.proto import broker_pb2  # noqa: F401  a server knows the messages of its services

SERVICE = "klamm.v1.Broker"
SERVING = health_pb2.HealthCheckResponse.SERVING
NOT_SERVING = health_pb2.HealthCheckResponse.NOT_SERVING
SERVICE_UNKNOWN = health_pb2.HealthCheckResponse.SERVICE_UNKNOWN


async def run(test: Callable[[Health, str], Coroutine[Any, Any, None]]) -> None:
    server = grpc.aio.server()
    health = add_standard_services(server, [SERVICE])
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        async with asyncio.timeout(30):
            await test(health, f"127.0.0.1:{port}")
    finally:
        await server.stop(None)


async def test_health_checks_follow_the_server() -> None:
    async def test(health: Health, address: str) -> None:
        async with grpc.aio.insecure_channel(address) as channel:
            stub = health_pb2_grpc.HealthStub(channel)

            async def statuses() -> set[int]:
                requests = [health_pb2.HealthCheckRequest(service=name) for name in ("", SERVICE)]
                return {(await stub.Check(request)).status for request in requests}

            assert await statuses() == {NOT_SERVING}
            health.set_serving(True)
            assert await statuses() == {SERVING}
            with pytest.raises(grpc.aio.AioRpcError) as refused:
                await stub.Check(health_pb2.HealthCheckRequest(service="klamm.v1.Brook"))
            assert refused.value.code() is grpc.StatusCode.NOT_FOUND
            health.set_serving(False)
            assert await statuses() == {NOT_SERVING}

    await run(test)


async def test_a_watcher_gets_each_change() -> None:
    async def test(health: Health, address: str) -> None:
        async with grpc.aio.insecure_channel(address) as channel:
            stub = health_pb2_grpc.HealthStub(channel)
            known = stub.Watch(health_pb2.HealthCheckRequest(service=SERVICE))
            unknown = stub.Watch(health_pb2.HealthCheckRequest(service="klamm.v1.Brook"))
            assert (await known.read()).status == NOT_SERVING
            assert (await unknown.read()).status == SERVICE_UNKNOWN
            for serving, status in ((True, SERVING), (False, NOT_SERVING)):
                health.set_serving(serving)
                assert (await known.read()).status == status
            known.cancel()
            unknown.cancel()

    await run(test)


async def test_reflection_tells_enough_to_call_every_service() -> None:
    async def test(_: Health, address: str) -> None:
        await asyncio.to_thread(read_descriptors, address)

    await run(test)


def read_descriptors(address: str) -> None:
    with grpc.insecure_channel(address) as channel:
        database = ProtoReflectionDescriptorDatabase(channel)
        pool = DescriptorPool(database)
        methods = {name: set(pool.FindServiceByName(name).methods_by_name) for name in database.get_services()}
        assert set(methods) == {
            SERVICE,
            "grpc.health.v1.Health",
            "grpc.reflection.v1.ServerReflection",
            "grpc.reflection.v1alpha.ServerReflection",
        }
        assert methods["grpc.health.v1.Health"] == {"Check", "Watch"}
        assert {"Produce", "Fetch"} <= methods[SERVICE]
        response = pool.FindMessageTypeByName("grpc.health.v1.HealthCheckResponse")
        own = health_pb2.HealthCheckResponse.ServingStatus
        assert set(response.enum_types_by_name["ServingStatus"].values_by_name) == set(own.keys())
        with pytest.raises(KeyError):
            pool.FindMessageTypeByName("klamm.v1.Brook")


async def test_reflection_by_the_new_name_and_of_what_does_not_exist() -> None:
    requests = [
        reflection_pb2.ServerReflectionRequest(host="a", list_services=""),
        reflection_pb2.ServerReflectionRequest(file_by_filename="klamm/proto/broker.proto"),
        reflection_pb2.ServerReflectionRequest(file_by_filename="brook.proto"),
        reflection_pb2.ServerReflectionRequest(all_extension_numbers_of_type="klamm.v1.ProduceRequest"),
        reflection_pb2.ServerReflectionRequest(
            file_containing_extension=reflection_pb2.ExtensionRequest(containing_type="klamm.v1.ProduceRequest")
        ),
        reflection_pb2.ServerReflectionRequest(),
    ]

    async def test(_: Health, address: str) -> None:
        async with grpc.aio.insecure_channel(address) as channel:
            old = reflection_pb2_grpc.ServerReflectionStub(channel).ServerReflectionInfo(iter(requests))
            new = channel.stream_stream(
                "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
                request_serializer=reflection_pb2.ServerReflectionRequest.SerializeToString,
                response_deserializer=reflection_pb2.ServerReflectionResponse.FromString,
            )(iter(requests))
            responses = [response async for response in old]
            assert [response async for response in new] == responses
        assert [response.original_request for response in responses] == requests
        assert [response.WhichOneof("message_response") for response in responses] == [
            "list_services_response",
            "file_descriptor_response",
            "error_response",
            "all_extension_numbers_response",
            "error_response",
            "error_response",
        ]
        assert responses[2].error_response.error_code == grpc.StatusCode.NOT_FOUND.value[0]

    await run(test)
