"""Rates and buckets of quotas, with the numbers that Apache Kafka would give."""

from random import Random

import pytest
from klamm.node.security.rates import WINDOW_MS, WINDOWS, SampledRate, TokenBucket


def test_a_burst_is_measured_over_ten_seconds_and_followed_by_a_pause() -> None:
    rate = SampledRate()
    rate.record(10_000, now_ms=5)
    assert rate.per_second(5) == 1_000
    assert rate.pause_ms(1_000, 5) == 0
    rate.record(5_000, now_ms=5)
    assert rate.pause_ms(1_000, 5) == 5_000  # 50 % too much in ten seconds


def test_a_client_that_obeys_the_throttle_time_uses_no_more_than_its_limit() -> None:
    random, rate, now_ms, used = Random(1), SampledRate(), 0, 0
    while now_ms < 600_000:
        size = random.randrange(1, 5_000)
        rate.record(size, now_ms)
        used += size
        now_ms += rate.pause_ms(1_000, now_ms) + random.randrange(3)
    assert 0.8 < used / (now_ms / 1_000) / 1_000 < 1.15


def test_what_is_older_than_the_windows_is_forgotten() -> None:
    rate = SampledRate()
    rate.record(1, 0)
    assert not rate.is_forgotten(WINDOWS * WINDOW_MS - 1)
    assert rate.is_forgotten(WINDOWS * WINDOW_MS)
    assert rate.per_second(WINDOWS * WINDOW_MS) == 0


def test_a_bucket_gives_a_burst_then_the_rate_and_never_more_than_it_holds() -> None:
    bucket = TokenBucket()
    assert bucket.pause_ms(2, 0) == 0
    bucket.take(30, 2, 0)  # it holds 22
    assert bucket.pause_ms(2, 0) == 4_000
    assert bucket.pause_ms(2, 3_000) == 1_000
    assert bucket.pause_ms(2, 4_000) == 0
    bucket.take(22, 2, 1_000_000)  # it did not fill any further
    assert bucket.pause_ms(2, 1_000_000) == 0
    bucket.take(1, 2, 1_000_000)
    assert bucket.pause_ms(2, 1_000_000) == 500


@pytest.mark.parametrize("limit", [1e-6, 1e-300])
def test_a_pause_fits_into_a_response_however_small_the_quota_is(limit: float) -> None:
    """Throttle times have 32 bits. An error in place of the response would hide that the request was carried out."""
    rate, bucket = SampledRate(), TokenBucket()
    rate.record(1e9, 0)
    bucket.take(1e9, limit, 0)
    assert rate.pause_ms(limit, 0) == bucket.pause_ms(limit, 0) == 2**31 - 1
