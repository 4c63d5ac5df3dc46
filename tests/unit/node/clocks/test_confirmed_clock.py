"""A broker's clock between heartbeats: when it may delete by it, and which time it gives to records."""

import pytest
from harness.fake_clock import FakeClock
from klamm.node.clocks.clock_comparison import SKEW_MAX_MS, ClockExchange, Majority, describe_offset, find_majority
from klamm.node.clocks.confirmed_clock import CONFIRMATION_MS, SETTLE_MS_MIN, ConfirmedClock
from klamm.proto.clock_pb2 import ClockVerdict

HOUR_MS = 3_600_000
DAY_MS = 24 * HOUR_MS


class Broker:
    """A broker's clock, and a majority whose monotonic clock began at another time."""

    def __init__(self, ahead_ms: int = 0) -> None:
        self.majority = FakeClock(now_ms=987_654)
        self.machine = FakeClock(self.majority.wall_ms() + ahead_ms)
        self.clock = ConfirmedClock(self.machine)

    def advance(self, milliseconds: int) -> None:
        self.machine.advance(milliseconds)
        self.majority.advance(milliseconds)

    def heartbeat(self, *, held_ms: int = 0, back_ms: int = 0, is_split: bool = False) -> None:
        controller = ClockExchange(self.majority)
        controller.receive(self.clock.stamp(), SKEW_MAX_MS)
        self.advance(held_ms)
        wall_ms = self.majority.wall_ms()
        stamp = controller.stamp(wall_ms)
        self.advance(back_ms)
        majority_ms = None if is_split else wall_ms
        self.clock.answered(stamp, ClockVerdict(majority_wall_ms=majority_ms, is_split=is_split, skew_max_ms=30_000))

    @property
    def deletes(self) -> bool:
        return self.clock.confirmed_wall_ms() is not None


@pytest.mark.rules("42")
def test_nothing_is_deleted_before_the_first_confirmation_nor_long_after_the_last() -> None:
    broker = Broker()
    assert not broker.deletes
    broker.heartbeat()
    assert broker.clock.confirmed_wall_ms() == broker.machine.wall_ms()
    broker.advance(CONFIRMATION_MS - 1)
    assert broker.deletes
    broker.advance(1)
    assert not broker.deletes


@pytest.mark.rules("42")
@pytest.mark.parametrize("by_ms", [8 * DAY_MS, -8 * DAY_MS])
def test_a_jump_between_two_heartbeats_deletes_nothing(by_ms: int) -> None:
    broker = Broker()
    broker.heartbeat()
    broker.machine.jump(by_ms)
    assert not broker.deletes
    broker.advance(SETTLE_MS_MIN)
    broker.heartbeat()
    assert (broker.clock.confirmed_wall_ms(), broker.clock.offset_ms) == (None, by_ms)
    broker.machine.jump(-by_ms)
    broker.heartbeat()
    broker.advance(SETTLE_MS_MIN)
    assert broker.deletes


@pytest.mark.rules("42")
def test_a_jump_of_the_whole_cluster_counts_after_a_pause() -> None:
    broker = Broker()
    broker.heartbeat()
    broker.machine.jump(8 * DAY_MS)
    broker.majority.jump(8 * DAY_MS)
    assert broker.clock.wall_ms() == broker.machine.wall_ms(), "records of the new time are taken at once"
    broker.heartbeat()
    assert not broker.deletes
    broker.advance(SETTLE_MS_MIN)
    assert broker.deletes


@pytest.mark.rules("42")
def test_a_slow_clock_gives_records_the_time_of_the_majority() -> None:
    broker = Broker(-2 * HOUR_MS)
    broker.heartbeat()
    assert (broker.clock.wall_ms(), broker.clock.doubt()) == (broker.majority.wall_ms(), None)
    assert broker.clock.stamp().wall_ms == broker.machine.wall_ms(), "its vote stays its own"
    broker.machine.jump(-DAY_MS)
    assert broker.clock.wall_ms() == broker.majority.wall_ms()


def test_without_a_majority_a_confirmation_ends_and_clients_are_told() -> None:
    broker = Broker()
    broker.heartbeat()
    broker.heartbeat(is_split=True)
    assert not broker.deletes
    assert "disagree" in (broker.clock.doubt() or "")


def test_a_slow_answer_is_no_wrong_clock() -> None:
    broker = Broker()
    broker.heartbeat(held_ms=100_000, back_ms=2_000)
    assert broker.clock.offset_ms == 1_000
    broker.heartbeat(back_ms=100_000)
    assert (broker.clock.offset_ms, broker.deletes) == (1_000, True)


@pytest.mark.parametrize(
    ("bases", "nodes", "expected"),
    [
        ([7], 1, Majority(7, False)),
        ([7], 3, Majority(None, False)),
        ([0, 10], 2, Majority(0, False)),
        ([0, 11], 2, Majority(None, True)),
        ([500, 1, 3], 3, Majority(1, False)),
        ([0, 1, 500, 501], 4, Majority(None, True)),
        ([0, 1], 4, Majority(None, False)),
    ],
)
def test_the_majority_is_that_of_all_nodes(bases: list[int], nodes: int, expected: Majority) -> None:
    assert find_majority(bases, nodes, 10) == expected


def test_an_offset_is_told_in_round_numbers() -> None:
    told = [describe_offset(each) for each in (8 * DAY_MS - 3, -2 * HOUR_MS + 3, HOUR_MS, 45_000)]
    assert told == ["8 days ahead of", "2 hours behind", "60 minutes ahead of", "45 seconds ahead of"]
