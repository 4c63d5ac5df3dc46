"""Which histories of a lag count as falling behind. Each is observed once a minute, with a limit of 30 minutes."""

from collections.abc import Callable
from random import Random

import pytest
from klamm.broker.monitoring.backlogs import Backlogs, Subscription

MINUTE_MS = 60_000
BILLING = Subscription("billing", "orders", is_queue=False, limit_ms=30 * MINUTE_MS)
type History = Callable[[int], tuple[int, int] | None]
"""Returns the position and the end offset of a partition in a minute, or None if its leader does not answer."""


async def minutes_named(*partitions: History) -> list[int]:
    backlogs = Backlogs(kept_max=1)
    named = []
    for minute in range(300):
        now_ms = minute * MINUTE_MS
        for number, history in enumerate(partitions):
            if (offsets := history(minute)) is not None:
                position, end_offset = offsets
                backlogs.observe(BILLING, number, end_offset=end_offset, lag=end_offset - position, now_ms=now_ms)
        await backlogs.finish(now_ms)
        if backlogs.growing:
            named.append(minute)
    return named


def busy(minute: int) -> tuple[int, int]:
    end_offset = (minute + 1) * 600_000
    return end_offset - Random(minute).randrange(2_000, 50_000), end_offset


def stopped(minute: int) -> tuple[int, int]:
    return 0, 100 * minute


HARMLESS: dict[str, History] = {
    "the lag jumps with each commit": busy,
    "a replay catches up slowly": lambda minute: (1_100 * minute, 10**6 + 1_000 * minute),
    "a group is moved back for a replay": lambda minute: (
        10**6 + minute - 1 if minute < 9 else 100 * minute,
        10**6 + minute,
    ),
    "a large import is worked off": lambda minute: (100 * minute, 10**6 if minute > 9 else 100 * minute + 5),
    "a group commits every ten minutes": lambda minute: (minute // 10 * 10_000, 1_000 * minute),
    "an import follows a transaction marker": lambda minute: (7 + max(0, minute - 50), 8 if minute < 50 else 10**6),
    "nobody reads or writes any more": lambda _: (0, 10**6),
    "a small backlog grows": lambda minute: (0, minute),
}


@pytest.mark.parametrize("name", HARMLESS)
async def test_a_harmless_lag_is_never_named(name: str) -> None:
    assert await minutes_named(HARMLESS[name]) == []


async def test_a_transaction_marker_in_an_idle_partition_does_not_make_a_busy_group_late() -> None:
    assert await minutes_named(busy, lambda _: (7, 8)) == []


async def test_one_stopped_partition_is_named_although_the_others_keep_up() -> None:
    assert await minutes_named(busy, stopped, busy) == list(range(31, 300))


async def test_the_lags_of_partitions_add_up() -> None:
    assert await minutes_named(*[lambda minute: (0, minute)] * 100) == list(range(31, 300))


@pytest.mark.parametrize(("percent", "minutes_max"), [(50, 40), (90, 65), (97, 135)])
async def test_a_slow_group_is_named_soon_and_stays_named(percent: int, minutes_max: int) -> None:
    named = await minutes_named(lambda minute: (10 * percent * minute, 1_000 * minute))
    assert named == list(range(named[0], 300))
    assert named[0] <= minutes_max


async def test_a_stopped_group_stays_named_while_its_producers_pause() -> None:
    named = await minutes_named(lambda minute: (0, 5_000 * (1 + minute // 60)))
    assert named == list(range(120, 300))


async def test_the_notice_ends_when_the_lag_shrinks() -> None:
    assert (await minutes_named(lambda minute: (max(0, minute - 50) * 110, 100 * minute)))[-1] < 80


async def test_the_notice_ends_when_the_group_catches_up() -> None:
    assert await minutes_named(lambda minute: (0 if minute < 50 else 100 * minute - 1, 100 * minute)) == list(
        range(31, 50)
    )


async def test_an_election_does_not_begin_the_time_again() -> None:
    assert (await minutes_named(lambda minute: None if minute in (20, 21) else stopped(minute)))[0] == 31
