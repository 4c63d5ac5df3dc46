"""A leader names the followers that keep falling out of sync, and no others."""

from collections.abc import Sequence
from unittest.mock import Mock

from harness.fake_clock import FakeClock
from klamm.broker.replication.unstable_followers import DROPOUTS_MIN, WINDOW_MS, UnstableFollowers
from klamm.node.problems import Problems

ALL = (1, 2, 3)
WITHOUT_3 = (1, 2)


class Leader:
    def __init__(self) -> None:
        self._problems = Problems(FakeClock(), broker_id=1)
        self._followers = UnstableFollowers()

    def change(
        self, before: Sequence[int], after: Sequence[int], *, replicas: Sequence[int] = ALL, is_stopping: bool = False
    ) -> None:
        image = Mock(brokers=dict.fromkeys(ALL, Mock(in_controlled_shutdown=is_stopping)))
        self._followers.isr_changed(Mock(isr=before), Mock(isr=after, replicas=replicas), image, 0)

    def messages(self, now_ms: int = 0) -> list[str]:
        self._problems.update(self, self._followers.check(now_ms))
        return [problem.message for problem in self._problems.current()]


def test_a_follower_that_comes_and_goes_is_named_for_a_while() -> None:
    leader = Leader()
    for _ in range(DROPOUTS_MIN):
        assert leader.messages() == []
        leader.change(ALL, WITHOUT_3)
        leader.change(WITHOUT_3, ALL)
    (message,) = leader.messages()
    assert "broker-3" in message and "broker-2" not in message
    assert leader.messages(WINDOW_MS) == []


def test_one_failure_counts_once_however_many_partitions_it_hits() -> None:
    leader = Leader()
    for _ in range(100):
        leader.change(ALL, WITHOUT_3)
    assert leader.messages() == []


def test_clean_stops_and_moves_do_not_count() -> None:
    leader = Leader()
    for _ in range(DROPOUTS_MIN):
        leader.change(ALL, WITHOUT_3, is_stopping=True)
        leader.change(WITHOUT_3, ALL)
        leader.change(ALL, WITHOUT_3, replicas=WITHOUT_3)
        leader.change(WITHOUT_3, ALL)
    assert leader.messages() == []
