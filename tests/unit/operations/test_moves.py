"""Plans to move partitions, the moves themselves, and their throttle."""

from collections.abc import Callable
from typing import Any
from unittest.mock import Mock

import pytest
from harness.fake_admin import MovingAdmin, topic_info
from klamm.client.structs import PartitionInfo
from klamm.operations import moves
from klamm.operations.move_plan import (
    MovePlan,
    plan_assignment,
    plan_balance,
    plan_drain,
    plan_fill,
    plan_replacement,
    plan_replicas,
)
from klamm.operations.moves import MoveProgress, cancel_moves, move_partitions
from klamm.operations.throttle import throttled
from klamm.proto.errors import ClusterAuthorizationFailedError, KafkaError, KafkaTimeoutError, NotControllerError
from klamm.proto.identifiers import TopicPartition

FIRST, SECOND = TopicPartition("t", 0), TopicPartition("t", 1)
ORDERS = TopicPartition("orders", 0)


@pytest.fixture(autouse=True)
def no_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(moves, "_POLL_SECONDS", 0)


@pytest.fixture
def admin() -> Any:
    return MovingAdmin()


# --- plans -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("make_plan", "targets"),
    [
        (plan_balance, [2, 2, 3, 3]),
        (lambda admin: plan_balance(admin, None, [1, 2]), [2, 2, 2]),
        (lambda admin: plan_fill(admin, 3), [3, 3, 3]),
        (lambda admin: plan_drain(admin, 1), [2, 2, 2, 3, 3, 3]),
        (lambda admin: plan_replacement(admin, 1, 3), [3] * 6),
        (lambda admin: plan_replicas(admin, {"t": {0, 1}}, [2]), [2, 2]),
        (lambda admin: plan_replicas(admin, None, [1]), []),
        (lambda admin: plan_assignment(admin, {FIRST: [3]}), [3]),
    ],
)
def test_a_plan_has_only_the_partitions_that_move(
    admin: Any, make_plan: Callable[[Any], MovePlan], targets: list[int]
) -> None:
    plan = make_plan(admin)
    assert sorted(broker for (broker,) in plan.after.values()) == targets
    assert plan.total_bytes == len(targets) * 1_000_000
    assert admin.on(1) == 6


@pytest.mark.parametrize(
    ("make_plan", "message"),
    [
        (lambda admin: plan_drain(admin, 9), "there is no broker-9; the brokers are broker-1, broker-2, broker-3"),
        (lambda admin: plan_balance(admin, None, [1, 9]), "there is no broker-9"),
        (lambda admin: plan_fill(admin, 3), "broker-3 is not running"),
        (lambda admin: plan_replacement(admin, 1, 3), "broker-3 is not running"),
        (lambda admin: plan_replacement(admin, 1, 1), "cannot replace itself"),
        (lambda admin: plan_balance(admin, {"tt": set()}), r"there is no topic 'tt' \(did you mean 't'\?\)"),
        (lambda admin: plan_assignment(admin, {TopicPartition("t", 9): [2]}), "'t' has no partition 9"),
    ],
)
def test_an_impossible_plan_is_refused(admin: Any, make_plan: Callable[[Any], MovePlan], message: str) -> None:
    admin.down = {3}
    with pytest.raises(KafkaError, match=message):
        make_plan(admin)


def test_a_plan_without_sizes_has_the_reason(admin: Any) -> None:
    admin.hanging = True
    plan = plan_balance(admin)
    assert (len(plan.after), plan.total_bytes) == (4, 0)
    assert isinstance(plan.sizes_error, KafkaTimeoutError)


# --- moves -------------------------------------------------------------------------------------------------------


def test_progress_is_reported_when_it_changes(admin: Any, capsys: pytest.CaptureFixture[str]) -> None:
    reported: list[MoveProgress] = []
    move_partitions(admin, plan_balance(admin), reported.append, at_once=2)
    assert reported == [MoveProgress(4, 4_000_000), MoveProgress(2, 2_000_000)]
    assert admin.moving_most == 2
    assert capsys.readouterr() == ("", "")


def state(*replicas: int, adding: tuple[int, ...] = (), leader: int | None = 1) -> PartitionInfo:
    removing = tuple(broker for broker in replicas if adding and broker == 3)
    return PartitionInfo("orders", 0, leader, 0, replicas, replicas, (), 0, adding, removing, ())


def move_through(*states: PartitionInfo) -> tuple[Mock, list[MoveProgress]]:
    """Moves one partition, which each poll finds in the next of these states."""
    admin, reported = Mock(), list[MoveProgress]()
    admin.describe_topics.side_effect = [[topic_info(each)] for each in states]
    move_partitions(admin, MovePlan({ORDERS: state(3, 1)}, {ORDERS: [4, 1]}), reported.append)
    return admin, reported


def test_stale_metadata_does_not_count_as_a_cancelled_move() -> None:
    admin, _ = move_through(state(3, 1), state(3, 1), state(4, 1, 3, adding=(4,)), state(4, 1))
    assert admin.describe_topics.call_count == 4
    assert admin.alter_partition_reassignments.call_count == 1


def test_a_cancelled_move_is_an_error() -> None:
    with pytest.raises(KafkaError, match="the move of orders-0 was cancelled; its replicas are 3,1"):
        move_through(state(3, 1), state(4, 1, 3, adding=(4,)), state(3, 1))


def test_progress_names_moves_without_a_leader() -> None:
    _, reported = move_through(state(3, 1), state(4, 3, adding=(4,), leader=None), state(4, 1))
    assert [each.leaderless for each in reported] == [(), (ORDERS,)]


def test_only_moves_in_the_scope_are_cancelled() -> None:
    admin = Mock()
    admin.list_partition_reassignments.return_value = dict.fromkeys((FIRST, SECOND, ORDERS))
    assert cancel_moves(admin, {"other": set()}) == []
    assert cancel_moves(admin, {"t": {1}, "orders": set()}) == [SECOND, ORDERS]
    admin.alter_partition_reassignments.assert_called_once_with({SECOND: None, ORDERS: None})


# --- throttles ---------------------------------------------------------------------------------------------------


def test_a_throttle_lists_old_and_new_replicas_and_is_removed_after_an_interrupt(admin: Any) -> None:
    plan = plan_assignment(admin, {FIRST: [2], SECOND: [1, 3]})
    with pytest.raises(KeyboardInterrupt), throttled(admin, plan, 500, on_retry=Mock(), on_not_removed=Mock()):
        assert admin.configs["t"] == {
            "leader.replication.throttled.replicas": "0:1,1:1",
            "follower.replication.throttled.replicas": "0:2,1:3",
        }
        assert admin.configs["3"] == {f"{side}.replication.throttled.rate": "500" for side in ("leader", "follower")}
        raise KeyboardInterrupt
    assert not any(admin.configs.values())


def test_the_removal_of_a_throttle_is_retried(admin: Any) -> None:
    on_retry, on_not_removed = Mock(), Mock()
    admin.refusals = [NotControllerError("none is active")] * 2
    with throttled(admin, plan_balance(admin), 500, on_retry=on_retry, on_not_removed=on_not_removed):
        pass
    assert (on_retry.call_count, on_not_removed.call_count) == (2, 0)
    assert not any(admin.configs.values())


@pytest.mark.parametrize(
    ("error", "retries"), [(ClusterAuthorizationFailedError("no"), 0), (NotControllerError("no"), 9)]
)
def test_a_throttle_that_stays_is_reported(admin: Any, error: KafkaError, retries: int) -> None:
    on_retry, on_not_removed = Mock(), Mock()
    admin.refusals = [error] * 10
    plan = plan_balance(admin)
    with pytest.raises(type(error)), throttled(admin, plan, 500, on_retry=on_retry, on_not_removed=on_not_removed):
        pass
    assert (on_retry.call_count, on_not_removed.call_count) == (retries, 1)
