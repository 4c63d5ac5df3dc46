"""While a broker is isolated, it refuses clients over gRPC, but still tells its status."""

import asyncio
from typing import Any

import pytest
from klamm.broker.rpc.isolation_guard import IsolationGuard
from klamm.client.network.transport import Channels, call
from klamm.client.structs import BrokerAddress
from klamm.proto.broker_pb2 import FetchRequest, FetchResponse, ListOffsetsRequest, MetadataRequest, MetadataResponse
from klamm.proto.broker_pb2_grpc import BrokerServicer, add_BrokerServicer_to_server
from klamm.proto.errors import NetworkError
from klamm.transport.channels import broker_server


class Service(BrokerServicer):  # type: ignore[misc,unused-ignore]
    async def GetMetadata(self, request: MetadataRequest, context: Any) -> MetadataResponse:
        return MetadataResponse()

    async def Fetch(self, request: FetchRequest, context: Any) -> FetchResponse:
        return FetchResponse()


async def test_only_the_status_is_served_while_the_broker_is_isolated() -> None:
    is_isolated = True
    server = broker_server(IsolationGuard(lambda: is_isolated))
    add_BrokerServicer_to_server(Service(), server)  # type: ignore[abstract,unused-ignore]
    address = BrokerAddress("127.0.0.1", server.add_insecure_port("127.0.0.1:0"))
    await server.start()
    client, status = Channels("client"), Channels("klamm-status")
    try:
        with pytest.raises(NetworkError, match="cut off"):
            await call(client.stub(address).GetMetadata, MetadataRequest(), 20_000)
        with pytest.raises(NetworkError, match="cut off"):
            await call(status.stub(address).ListOffsets, ListOffsetsRequest(), 20_000)
        # This one is a stream, so grpcio 1.86.1 may replace its reason with "Internal error from Core".
        with pytest.raises(NetworkError):
            await call(status.stub(address).Fetch, FetchRequest(), 20_000)
        await call(status.stub(address).GetMetadata, MetadataRequest(), 20_000)
        is_isolated = False
        await call(client.stub(address).GetMetadata, MetadataRequest(), 20_000)
        await call(client.stub(address).Fetch, FetchRequest(), 20_000)
    finally:
        await asyncio.gather(client.close(), status.close(), server.stop(None))
