"""Reproduces the bugs of kafka-python that these tests work around, so that we notice when a release fixes them."""

import asyncio
from contextlib import nullcontext
from types import SimpleNamespace
from typing import Any

import pytest
from contract.kafka_clients import forget_committed
from kafka import TopicPartition  # type: ignore[import-untyped]
from kafka.coordinator.base import Generation  # type: ignore[import-untyped]
from kafka.coordinator.consumer import ConsumerCoordinator  # type: ignore[import-untyped]
from kafka.errors import KafkaTimeoutError  # type: ignore[import-untyped]


class LateResponse:
    """An OffsetFetch under way."""

    def __init__(self) -> None:
        self.is_done = False
        self.value: dict[TopicPartition, int] = {}

    def succeeded(self) -> bool:
        return self.is_done

    def retriable(self) -> bool:
        return True


class Requests:
    """Stands for the connection: notes what is asked, and answers when it is told to."""

    def __init__(self) -> None:
        self.asked: list[LateResponse] = []

    def call_soon(self, _: Any, __: Any) -> LateResponse:
        self.asked.append(LateResponse())
        return self.asked[-1]

    async def wait_for(self, response: LateResponse, _: float) -> None:
        if not response.is_done:
            raise KafkaTimeoutError

    async def sleep(self, _: float) -> None:
        await asyncio.sleep(0)


async def _joined(*_: object) -> None:
    """Takes the assignment."""


async def _found(timeout_ms: float | None = None) -> bool:
    return True


@pytest.mark.parametrize(("forgets", "requests"), [(False, 1), (True, 2)])
async def test_an_old_answer_counts_for_a_later_assignment_unless_it_is_forgotten(forgets: bool, requests: int) -> None:
    made = Requests()
    coordinator = ConsumerCoordinator.__new__(ConsumerCoordinator)
    coordinator._offset_fetch_futures = {}
    coordinator._manager = coordinator._net = made
    coordinator.config = {"retry_backoff_ms": 1}
    coordinator.ensure_coordinator_ready_async = _found
    partitions = {TopicPartition("orders", 2)}

    with pytest.raises(KafkaTimeoutError):
        await coordinator.fetch_committed_offsets_async(partitions, timeout_ms=0)
    made.asked[0].is_done = True  # nothing was committed, then
    if forgets:
        forget_committed(SimpleNamespace(_coordinator=coordinator))
    with pytest.raises(KafkaTimeoutError) if forgets else nullcontext():
        assert await coordinator.fetch_committed_offsets_async(partitions, timeout_ms=0) == {}
    assert len(made.asked) == requests


class Joins(Requests):
    """Joins that the broker answers between two polls, and during a poll that waits."""

    def call_soon(self, join: Any, *_: Any) -> LateResponse:
        return super().call_soon(join, None)

    async def wait_for(self, response: LateResponse, timeout_ms: float) -> None:
        response.is_done = response.is_done or timeout_ms > 0
        await super().wait_for(response, timeout_ms)


@pytest.mark.parametrize(("timeout_ms", "joins"), [(0, 5), (10_000, 2)])
async def test_a_join_that_is_answered_between_two_polls_is_restarted(timeout_ms: float, joins: int) -> None:
    made = Joins()
    coordinator = ConsumerCoordinator.__new__(ConsumerCoordinator)
    coordinator._manager = made
    coordinator._lock = nullcontext()
    coordinator._generation = Generation.NO_GENERATION
    coordinator._join_task, coordinator.rejoining, coordinator.rejoin_needed = None, True, True
    coordinator.config = {"api_version": (2, 6)}
    coordinator.need_rejoin = lambda: coordinator.rejoin_needed
    coordinator.ensure_coordinator_ready_async = _found
    coordinator._enable_heartbeat = lambda: None
    coordinator._on_join_complete_async = _joined

    assert not await coordinator.join_group_async(timeout_ms=0)
    for _ in range(4):
        made.asked[-1].is_done = True
        await coordinator.join_group_async(timeout_ms=timeout_ms)
    assert len(made.asked) == joins
