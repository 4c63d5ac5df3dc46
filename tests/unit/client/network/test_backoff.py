"""The wait between retries: short at first, then doubling up to a limit."""

from random import Random

from klamm.client.network.backoff import client_backoff


def test_short_at_first_then_doubling_up_to_the_limit() -> None:
    backoff = client_backoff(Random(1), initial_ms=20, max_ms=500, patience=3)
    waits = [backoff.next_ms() for _ in range(12)]
    assert all(16 <= wait <= 24 for wait in waits[:3])
    assert 32 <= waits[3] <= 48
    assert all(400 <= wait <= 600 for wait in waits[9:])


def test_a_success_makes_it_short_again() -> None:
    backoff = client_backoff(Random(1), initial_ms=20, max_ms=500, patience=0)
    for _ in range(10):
        backoff.next_ms()
    backoff.reset()
    assert backoff.failures == 0
    assert backoff.next_ms() <= 48


def test_a_first_wait_beyond_the_limit_is_kept() -> None:
    # The user chose retry_backoff_ms: 2,000 ms stay 2,000 ms, however often it failed.
    backoff = client_backoff(Random(1), initial_ms=2000)
    assert all(1600 <= backoff.pause_after_ms(failures) <= 2400 for failures in (1, 50, 10_000))


def test_no_wait_asked_for_is_none() -> None:
    backoff = client_backoff(Random(1), initial_ms=0)
    assert backoff.pause_after_ms(1) == 0
    assert backoff.pause_after_ms(100) == 0
