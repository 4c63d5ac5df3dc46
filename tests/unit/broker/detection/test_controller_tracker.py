"""The tracker finds the active controller again after a failure, and cancels the work that used the previous one."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
from harness.fake_controllers import FakeQuorum
from klamm.broker.detection import controller_search
from klamm.broker.detection.controller_tracker import ControllerReplacedError, ControllerTracker
from klamm.broker.detection.known_controllers import KnownControllers


@asynccontextmanager
async def a_tracker(quorum: FakeQuorum) -> AsyncIterator[ControllerTracker]:
    known = KnownControllers(quorum.addresses)
    tracker = ControllerTracker(known)
    try:
        yield tracker
    finally:
        await tracker.stop()
        await known.close()


async def test_a_controller_that_hangs_does_not_keep_a_broker_from_the_one_it_had(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(controller_search, "SEARCH_ROUND_MS", 600_000)

    async with FakeQuorum(3) as quorum, a_tracker(quorum) as tracker:
        active = await tracker.active()
        quorum.nodes[2].hung = True
        tracker.report_failure(active, "the connection broke")
        async with asyncio.timeout(20):
            assert (await tracker.active()).controller_id == 0
        quorum.nodes[2].hung = False
        quorum.elect(0)


async def test_while_active_stops_work_when_the_controller_is_replaced() -> None:
    async with FakeQuorum(2) as quorum, a_tracker(quorum) as tracker:
        active = await tracker.active()
        work = asyncio.ensure_future(tracker.while_active(active, asyncio.sleep(60)))
        await asyncio.sleep(0)
        tracker.report_failure(active, "test")
        with pytest.raises(ControllerReplacedError):
            await work
        again = await tracker.active()
        assert await tracker.while_active(again, asyncio.sleep(0, "result")) == "result"
        with pytest.raises(ControllerReplacedError):
            await tracker.while_active(active, asyncio.sleep(60))
