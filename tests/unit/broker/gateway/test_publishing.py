"""The memory of requests of Publish that cannot go on."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from typing import Any
from unittest.mock import AsyncMock, Mock

import grpc
import pytest
from klamm.broker.faults.grpc_context import DetachedContext, EndedCall
from klamm.broker.replication.slow_appends import UNPREPARED_BYTES_MAX
from klamm.broker.rpc.records import RecordsService
from klamm.proto.records_pb2 import NewRecord, PublishRequest

pytestmark = pytest.mark.slow

LARGE = PublishRequest(topic="t", records=[NewRecord(value=bytes(UNPREPARED_BYTES_MAX // 4))])
SMALL = PublishRequest(topic="t", records=[NewRecord(value=b"v")])


def stalled_service() -> RecordsService:
    """Every request waits for its topic. The name of a connection is that of its user."""

    def seen_by(context: Any) -> Mock:
        view = Mock(throttle=None, client=Mock(principal=context.peer()))
        view.partitions.produce_error.return_value = None
        return view

    async def never(_: str) -> None:
        await asyncio.Event().wait()

    forwarder = Mock(find_topic=AsyncMock(side_effect=never), image=lambda: Mock(topics={"t"}))
    return RecordsService(Mock(parts=Mock(seen_by=seen_by)), forwarder, Mock(), Mock(), defaultdict(Mock))


def test_a_user_whose_waiting_requests_fill_the_budget_is_refused_further_large_ones() -> None:
    async def main() -> None:
        service = stalled_service()

        async def publish(request: PublishRequest, user: str = "ada") -> asyncio.Task[Any]:
            context: Any = DetachedContext(Mock(peer=lambda: user))
            task = asyncio.create_task(service.Publish(request, context))
            await asyncio.sleep(0)
            return task

        waiting = [await publish(LARGE) for _ in range(4)]
        refused = await publish(LARGE)
        assert refused.done()
        with pytest.raises(EndedCall, match="no record was written") as ended:
            await refused
        assert ended.value.status is grpc.StatusCode.RESOURCE_EXHAUSTED
        waiting += [await publish(SMALL), await publish(LARGE, "grace")]
        waiting.pop(0).cancel()
        await asyncio.sleep(0)
        waiting.append(await publish(LARGE))
        assert not any(task.done() for task in waiting)

    asyncio.run(main())
