"""Requests wait while a crashed leader is being replaced, but never for long."""

import asyncio

import pytest
from harness.virtual_loop import VirtualClock, VirtualLoop, run_virtual
from klamm.broker.replication.streams.lost_leaders import DETECTION_MS_MAX, ELECTION_MS_MAX, LostLeaders
from klamm.proto.identifiers import BrokerId

ONE, TWO = BrokerId(1), BrokerId(2)


class Client:
    """Asks who leads something."""

    def __init__(self, loop: VirtualLoop) -> None:
        self.clock = VirtualClock(loop)
        self.leaders = LostLeaders(self.clock)
        self.leader = ONE

    async def waits(self, *, expects_crash: bool = False) -> int:
        """How many ms the request waits."""
        began_ms = self.clock.monotonic_ms()
        if expects_crash:
            await self.leaders.wait_for_detection()
        while await self.leaders.wait_for_successor(self.leader):
            pass
        return self.clock.monotonic_ms() - began_ms


def test_a_request_waits_for_the_successor() -> None:
    async def main(loop: VirtualLoop) -> None:
        client = Client(loop)
        assert await client.waits() == 0
        client.leaders.lost(ONE)
        request = asyncio.create_task(client.waits())
        await asyncio.sleep(0.25)
        client.leaders.look_again()  # other metadata has changed
        await asyncio.sleep(0.25)
        client.leader = TWO
        client.leaders.look_again()
        assert await request == 500
        assert await client.waits() == 0

    run_virtual(main)


def test_no_request_waits_for_what_does_not_concern_it() -> None:
    async def main(loop: VirtualLoop) -> None:
        client = Client(loop)
        client.leaders.lost(TWO)
        assert await client.waits(expects_crash=True) == 0

    run_virtual(main)


@pytest.mark.parametrize("lost_before_ms", [0, 250, 5_000])
def test_without_a_successor_the_wait_ends(lost_before_ms: int) -> None:
    async def main(loop: VirtualLoop) -> None:
        client = Client(loop)
        client.leaders.lost(ONE)
        await asyncio.sleep(lost_before_ms / 1000)
        assert await client.waits() == max(0, ELECTION_MS_MAX - lost_before_ms)

    run_virtual(main)


def test_a_leader_that_can_be_reached_again_needs_no_successor() -> None:
    async def main(loop: VirtualLoop) -> None:
        client = Client(loop)
        client.leaders.lost(ONE)
        request = asyncio.create_task(client.waits())
        await asyncio.sleep(0.25)
        client.leaders.reached(ONE)
        assert await request == 250

    run_virtual(main)


def test_a_client_may_ask_before_the_crash_is_detected() -> None:
    async def main(loop: VirtualLoop) -> None:
        client = Client(loop)
        assert await client.waits(expects_crash=True) == DETECTION_MS_MAX  # it was another reason
        request = asyncio.create_task(client.waits(expects_crash=True))
        await asyncio.sleep(DETECTION_MS_MAX / 4000)
        client.leaders.lost(ONE)
        await asyncio.sleep(0.5)
        client.leader = TWO
        client.leaders.look_again()
        assert await request >= 500

    run_virtual(main)
