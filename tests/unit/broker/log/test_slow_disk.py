"""Calls to the disk that return, but take seconds."""

import pytest
from klamm.broker.log.storage.disk_calls import DiskCalls
from klamm.node.process.stalls import Stalls


@pytest.mark.parametrize(("seconds", "count", "are_slow"), [(5, 3, True), (5, 2, False), (0.5, 100, False)])
def test_calls_that_take_seconds_again_and_again_are_slow(monkeypatch, seconds, count, are_slow):
    now = [0.0]
    monkeypatch.setattr("klamm.broker.log.storage.disk_calls.time", type("Clock", (), {"monotonic": lambda: now[0]}))
    calls = DiskCalls()
    for _ in range(count):
        calls.run(lambda: now.__setitem__(0, now[0] + seconds))
    assert calls.are_slow is are_slow
    now[0] += 61
    assert not calls.are_slow


def test_one_freeze_is_one_stall_however_many_calls_have_waited():
    stalls = Stalls()
    for thread in range(32):
        stalls.waited(20 + thread / 1000, 15)
    assert not stalls.are_frequent(21)
