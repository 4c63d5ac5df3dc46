"""The quota for copying throttled partitions: how long a replica that is not in sync waits."""

import pytest
from klamm.broker.replication.rules.replication_quota import BURST_MS, REMEMBERED_MS, ReplicationQuota


class Clock:
    now_ms = 5_000

    def monotonic_ms(self) -> int:
        return self.now_ms

    def wall_ms(self) -> int:
        return self.now_ms


def test_without_a_rate_nothing_waits() -> None:
    quota = ReplicationQuota(Clock())
    quota.record(10**12, in_sync=False)
    assert quota.pause_ms() == 0


@pytest.mark.parametrize("message_bytes", [10, 1_000, 5_000])
def test_copying_without_a_break_keeps_to_the_rate(message_bytes: int) -> None:
    clock, rate = Clock(), 1_000
    quota = ReplicationQuota(clock)
    quota.set_rate(rate)
    copied = 0
    while clock.now_ms < 105_000:
        clock.now_ms += quota.pause_ms()
        quota.record(message_bytes, in_sync=False)
        copied += message_bytes
    seconds = (clock.now_ms - 5_000) / 1_000
    assert abs(copied - seconds * rate) <= message_bytes + rate * BURST_MS / 1000


def test_what_in_sync_replicas_use_counts_but_is_forgotten_soon() -> None:
    clock = Clock()
    quota = ReplicationQuota(clock)
    quota.set_rate(1_000)
    quota.record(10**9, in_sync=True)
    assert quota.pause_ms() == REMEMBERED_MS


def test_a_new_rate_counts_at_once_and_none_at_all_is_one_byte() -> None:
    quota = ReplicationQuota(Clock())
    quota.set_rate(0)
    quota.record(10_000, in_sync=False)
    assert quota.pause_ms() == 10_000_000
    quota.set_rate(1_000_000)
    assert quota.pause_ms() == 0
