"""The handler of StreamsGroupHeartbeat, with a coordinator whose result is prepared."""

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest
from harness.fake_clock import FakeClock
from harness.grpc_service import open_authorizer
from harness.kafka_handlers import over_the_wire, request_of
from klamm.broker.access.client_warnings import ClientWarnings
from klamm.broker.groups.streams.request import StreamsHeartbeatRequest, StreamsHeartbeatResult
from klamm.broker.kafka.context import RequestContext
from klamm.broker.kafka.handlers.streams_group_heartbeat import handle
from klamm.broker.kafka.messages import response_class
from klamm.broker.security.identity import NOBODY
from klamm.proto.errors import ErrorCode

API = "streams_group_heartbeat"


def response_with(result: StreamsHeartbeatResult, version: int) -> Any:
    async def heartbeat(request: StreamsHeartbeatRequest) -> StreamsHeartbeatResult:
        return result

    broker: Any = SimpleNamespace(
        groups=SimpleNamespace(streams_group_heartbeat=heartbeat),
        authorizer=open_authorizer(),
        client_warnings=ClientWarnings(FakeClock()),
    )
    request = request_of(API, version, group_id="g", member_id="m", member_epoch=3, topology=None)
    response = asyncio.run(handle(request, RequestContext(broker, NOBODY, version, "client", "/127.0.0.1")))
    return over_the_wire(response, response_class(API, version))


def recovery_lag_in(result: StreamsHeartbeatResult, version: int) -> Any:
    response = response_with(result, version)
    return response.acceptable_recovery_lag if version else response.acceptable_recovery_lag_legacy


@pytest.mark.parametrize("version", [0, 1])
def test_a_member_is_told_the_acceptable_recovery_lag(version: int) -> None:
    result = StreamsHeartbeatResult(ErrorCode.NONE, acceptable_recovery_lag=500)
    assert recovery_lag_in(result, version) == 500


@pytest.mark.parametrize(("version", "default"), [(0, 0), (1, -1)])
def test_a_refusal_has_the_default_recovery_lag_of_its_version(version: int, default: int) -> None:
    result = StreamsHeartbeatResult(ErrorCode.UNKNOWN_MEMBER_ID)
    assert recovery_lag_in(result, version) == default
