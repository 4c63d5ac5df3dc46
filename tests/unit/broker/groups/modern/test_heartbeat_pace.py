"""Members are asked for heartbeats more often while partitions move, and no more often than a broker can bear."""

from harness.consumer_groups import FakeTopics, GroupUnderTest, assigned
from klamm.broker.groups.modern.heartbeat_pace import SHORT_PER_SECOND, SHORTEST_MS, HeartbeatPace

CONFIGURED_MS = 5_000


def test_the_second_member_of_a_new_group_has_its_partitions_in_less_than_a_second() -> None:
    test = GroupUnderTest(FakeTopics({"t": 2}))
    interval_ms = test.join("a", "t").heartbeat_interval_ms
    for _ in range(20):  # some seconds later, just after a heartbeat of the first
        test.now_ms += interval_ms
        interval_ms = test.beat("a", 2).heartbeat_interval_ms
    began_ms = test.now_ms
    joined = test.join("b", "t")
    assert assigned(joined) == {}
    test.now_ms += interval_ms
    assert assigned(test.beat("a", 2)) == {"t": [0]}
    assert test.beat("a", 2, {"t": [0]}).member_epoch == 3
    test.now_ms = max(test.now_ms, began_ms + joined.heartbeat_interval_ms)
    result = test.beat("b", 3)
    while assigned(result) is None:
        test.now_ms += result.heartbeat_interval_ms
        result = test.beat("b", 3)
    assert assigned(result) == {"t": [1]}
    assert test.now_ms - began_ms < 1_000


def test_a_group_that_no_longer_changes_returns_to_the_configured_interval() -> None:
    test = GroupUnderTest(FakeTopics({"t": 2}))
    intervals = [test.join("a", "t").heartbeat_interval_ms]
    while intervals[-1] < CONFIGURED_MS:
        test.now_ms += intervals[-1]
        intervals.append(test.beat("a", 2).heartbeat_interval_ms)
    assert intervals == sorted(intervals)
    assert intervals[0] == SHORTEST_MS
    assert len(intervals) < 150
    test.reload()
    assert test.beat("a", 2).heartbeat_interval_ms == CONFIGURED_MS


def test_a_coordinator_that_loads_a_group_within_a_rebalance_goes_on_quickly() -> None:
    test = GroupUnderTest(FakeTopics({"t": 2}))
    test.join("a", "t")
    test.join("b", "t")
    test.reload()
    assert test.beat("b", 3).heartbeat_interval_ms == SHORTEST_MS


def test_many_groups_that_change_together_get_longer_intervals() -> None:
    pace = HeartbeatPace()
    intervals = [pace.interval_ms(0, CONFIGURED_MS, 0) for _ in range(10_000)]
    assert max(intervals) == CONFIGURED_MS
    for second in range(1, CONFIGURED_MS // 1_000):
        assert sum(interval < second * 1_000 for interval in intervals) <= second * SHORT_PER_SECOND
    assert pace.interval_ms(CONFIGURED_MS, CONFIGURED_MS, CONFIGURED_MS) == SHORTEST_MS


def test_a_shorter_configured_interval_is_kept() -> None:
    assert HeartbeatPace().interval_ms(0, 100, 0) == 100
