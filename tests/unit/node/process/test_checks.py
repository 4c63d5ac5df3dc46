"""Periodic checks in virtual time."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator

from harness.fake_clock import FakeClock
from harness.virtual_loop import VirtualLoop
from klamm.node.problems import Finding, Problems
from klamm.node.process.checks import Check, start_checks
from klamm.proto.problems_pb2 import ProblemKind
from klamm.transport.cancellation import end_tasks

FULL = Finding(ProblemKind.DISK_IS_FULL, "The disk is full.")
BROKEN = Finding(ProblemKind.LINK_BROKEN, "A link is broken.")


def run(checks: list[Check], test: Callable[[Callable[[], list[str]]], Awaitable[None]]) -> None:
    """Runs the checks beside `test`, which gets a function that returns the messages of the node's problems."""
    problems = Problems(FakeClock(), broker_id=1)

    async def main() -> None:
        tasks = start_checks(problems, checks)
        await test(lambda: [problem.message for problem in problems.current()])
        await end_tasks(*tasks)

    loop = VirtualLoop()
    try:
        loop.run_until_complete(main())
    finally:
        loop.close()


def test_a_problem_ends_when_its_check_no_longer_returns_it() -> None:
    findings = [FULL]

    async def test(shown: Callable[[], list[str]]) -> None:
        await asyncio.sleep(1)
        assert shown() == [FULL.message]
        findings.clear()
        await asyncio.sleep(10)
        assert shown() == []

    run([Check("disk-check", lambda: findings, pause_s=10)], test)


def test_a_slow_check_delays_no_other() -> None:
    async def slow() -> list[Finding]:
        await asyncio.sleep(100)
        return [BROKEN]

    async def test(shown: Callable[[], list[str]]) -> None:
        await asyncio.sleep(1)
        assert shown() == [FULL.message]
        await asyncio.sleep(100)
        assert shown() == [FULL.message, BROKEN.message]

    run([Check("link-check", slow, pause_s=1), Check("disk-check", lambda: [FULL], pause_s=lambda: 1)], test)


def test_a_check_that_fails_keeps_its_problems_and_runs_again() -> None:
    errors: list[Exception] = []
    findings = [FULL]

    def check() -> Iterator[Finding]:
        if errors:
            raise errors[0]
        yield from findings

    async def test(shown: Callable[[], list[str]]) -> None:
        await asyncio.sleep(0.5)
        errors.append(KeyError())
        findings.clear()
        await asyncio.sleep(10)
        assert shown() == [FULL.message]
        errors.clear()
        await asyncio.sleep(100)
        assert shown() == []

    run([Check("disk-check", check, pause_s=1)], test)
