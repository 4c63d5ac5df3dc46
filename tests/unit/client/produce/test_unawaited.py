"""Which sends count as awaited by a handler."""

import asyncio
from collections.abc import Callable
from contextlib import nullcontext
from typing import Any
from unittest.mock import AsyncMock, MagicMock

import pytest
from klamm.client import AsyncProducer, IllegalStateError
from klamm.client.produce.unawaited import WatchedHandler, must_be_awaited


class SlowProducer:
    @must_be_awaited
    async def send(self) -> None:
        await asyncio.sleep(0)


@pytest.mark.parametrize(
    ("start", "belongs_to_service", "is_refused"),
    [
        (lambda send: send, True, True),
        (lambda send: send, False, True),
        (asyncio.create_task, True, True),
        (asyncio.create_task, False, False),
    ],
)
async def test_only_another_producer_may_send_in_the_background(
    start: Callable[[Any], Any], belongs_to_service: bool, is_refused: bool
) -> None:
    producer = SlowProducer()
    sends = []
    handler = WatchedHandler(lambda _: sends.append(start(producer.send())), belongs_to_service and producer)
    with pytest.raises(IllegalStateError) if is_refused else nullcontext():
        await handler.call(None)
    await sends[0]


def test_a_mock_of_the_producer_can_be_awaited() -> None:
    assert isinstance(MagicMock(spec=AsyncProducer).send, AsyncMock)
