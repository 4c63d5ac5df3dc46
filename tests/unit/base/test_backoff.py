"""Pauses between retries double up to their limit, and start again after a success."""

from functools import partial
from random import Random

from klamm.base.backoff import Backoff, equal_jitter


def test_pauses_double_up_to_the_limit_until_a_success() -> None:
    backoff = Backoff(10, 50)
    assert [backoff.next_ms() for _ in range(5)] == [10, 20, 40, 50, 50]
    backoff.reset()
    assert backoff.next_ms() == 10


def test_looking_at_a_pause_counts_no_failure() -> None:
    backoff = Backoff(10, 50)
    backoff.count_failure()
    assert backoff.upcoming_ms == 20
    assert backoff.pause_after_ms(1_000_000) == 50
    assert backoff.next_ms() == 20


def test_equal_jitter_takes_at_most_half_of_a_pause_away() -> None:
    backoff = Backoff(8, 8, jitter=partial(equal_jitter, Random(1)))
    assert {backoff.next_ms() for _ in range(100)} == {4, 5, 6, 7, 8}
