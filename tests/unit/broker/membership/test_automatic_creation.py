"""Topics that are created on first use, and how long the request waits for that."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence

from harness.virtual_loop import VirtualLoop, run_virtual
from klamm.broker.membership.commands import COMMANDS_MAX, WAIT_SECONDS_MAX, AutomaticCreation


class Controllers:
    """Controllers that answer after this many seconds; False: the command times out first."""

    def __init__(self, loop: VirtualLoop) -> None:
        self._loop = loop
        self._creation = AutomaticCreation()
        self.seconds = 0.01
        self.responses = True
        self.commands: list[list[str]] = []

    async def _submit(self, names: Sequence[str]) -> bool:
        self.commands.append(list(names))
        responses = self.responses
        await asyncio.sleep(self.seconds)
        return responses

    async def waited(self, *names: str) -> float:
        """How long a request for these topics waits."""
        began = self._loop.time()
        await self._creation.create(names, self._submit, wait=True)
        waited = round(self._loop.time() - began, 3)
        await asyncio.sleep(0)  # lets the background task start
        return waited


def run(test: Callable[[Controllers], Awaitable[None]]) -> None:
    async def main(loop: VirtualLoop) -> None:
        await test(Controllers(loop))

    run_virtual(main)


def test_a_slow_creation_begins_after_the_response_and_can_be_awaited() -> None:
    async def test(controllers: Controllers) -> None:
        creation = controllers._creation
        creation.delay_s = 0.1
        assert await controllers.waited("quick") == 0.01
        await creation.create(["slow"], controllers._submit, wait=True, slowly=True)
        await asyncio.sleep(0.09)
        assert controllers.commands == [["quick"]]
        await creation.finish()
        assert controllers.commands == [["quick"], ["slow"]]

    run(test)


def test_a_request_that_asks_for_the_same_topics_waits_for_the_same_command() -> None:
    async def test(controllers: Controllers) -> None:
        waits = await asyncio.gather(
            controllers.waited("a", "b"), controllers.waited("b"), controllers.waited("c", "a"), controllers.waited("c")
        )
        assert waits == [0.01] * 4
        assert controllers.commands == [["a", "b"], ["c"]]
        assert await controllers.waited("a") == 0.01  # it has been deleted since
        assert len(controllers.commands) == 3

    run(test)


def test_nobody_waits_long_and_while_the_controllers_are_silent_not_at_all() -> None:
    async def test(controllers: Controllers) -> None:
        controllers.seconds, controllers.responses = 5.0, False
        assert await controllers.waited("a") == WAIT_SECONDS_MAX
        assert await controllers.waited("a") == await controllers.waited("b") == 0
        assert controllers.commands == [["a"], ["b"]]
        await asyncio.sleep(10)
        assert await controllers.waited("a") == 0
        await asyncio.sleep(10)
        controllers.seconds, controllers.responses = 0.01, True
        assert await controllers.waited("a") == 0
        await asyncio.sleep(1)
        assert await controllers.waited("c") == 0.01

    run(test)


def test_there_is_a_limit_to_what_is_under_way() -> None:
    async def test(controllers: Controllers) -> None:
        controllers.seconds = 5.0
        for number in range(COMMANDS_MAX + 10):
            await controllers.waited(f"t{number}")
        assert len(controllers.commands) == COMMANDS_MAX
        await asyncio.sleep(5)
        await controllers.waited("late")
        assert controllers.commands[-1] == ["late"]

    run(test)
