"""The plans for moving partitions, as pure functions."""

from collections import Counter

import pytest
from klamm.client.structs import PartitionInfo
from klamm.operations.reassignment import plan_exchange, plan_spread
from klamm.proto.errors import InvalidReplicationAssignmentError
from klamm.proto.identifiers import TopicPartition

NO_RACKS = {1: None, 2: None, 3: None, 4: None}


def partition(number: int, *replicas: int, removing: tuple[int, ...] = ()) -> PartitionInfo:
    return PartitionInfo("t", number, replicas[0], 0, replicas, replicas, (), 0, (), removing, ())


def numbers(plan: dict[TopicPartition, list[int]]) -> dict[int, list[int]]:
    return {where.partition: replicas for where, replicas in plan.items()}


def test_another_broker_takes_the_place_of_a_lost_one() -> None:
    partitions = [partition(0, 3, 1, 2), partition(1, 1, 2), partition(2, 2, 3, 1)]
    racks = {1: None, 2: None, 4: None}
    assert numbers(plan_exchange(partitions, 3, 4, racks)) == {0: [4, 1, 2], 2: [2, 4, 1]}


def test_the_replication_factor_stays_where_the_other_broker_is_a_replica_already() -> None:
    assert numbers(plan_exchange([partition(0, 3, 4, 1)], 3, 4, {1: None, 2: None, 4: None})) == {0: [2, 4, 1]}
    with pytest.raises(InvalidReplicationAssignmentError, match="start another broker first"):
        plan_exchange([partition(0, 3, 4)], 3, 4, {4: None})


def test_a_drained_broker_gives_its_replicas_to_those_with_the_fewest() -> None:
    partitions = [partition(0, 3, 1), partition(1, 1, 3), partition(2, 1, 2)]
    plan = plan_spread(partitions, {1: None, 2: None, 4: None}, moved=partitions[:2], balance=False)
    assert numbers(plan) == {0: [4, 1], 1: [1, 2]}


def test_a_new_broker_gets_its_share_and_as_little_as_possible_moves() -> None:
    partitions = [partition(n, *((n + step) % 3 + 1 for step in range(3))) for n in range(12)]
    plan = plan_spread(partitions, NO_RACKS, moved=partitions, balance=True)
    after = {p.partition: list(p.replicas) for p in partitions} | numbers(plan)
    assert set(Counter(broker for replicas in after.values() for broker in replicas).values()) == {9}
    assert all(len(set(replicas)) == 3 for replicas in after.values())
    assert max(Counter(replicas[0] for replicas in after.values()).values()) <= 4
    copied = sum(len(set(after[p.partition]) - set(p.replicas)) for p in partitions)
    assert copied == 9


def test_what_is_even_already_stays() -> None:
    partitions = [partition(n, n % 4 + 1, (n + 1) % 4 + 1) for n in range(8)]
    assert plan_spread(partitions, NO_RACKS, moved=partitions, balance=True) == {}


def test_the_replicas_of_a_partition_go_to_different_racks() -> None:
    racks = {1: "a", 2: "a", 3: "b", 4: "b"}
    partitions = [partition(n, 1, 9) for n in range(6)]
    plan = numbers(plan_spread(partitions, racks, moved=partitions, balance=True))
    assert all({racks[broker] for broker in replicas} == {"a", "b"} for replicas in plan.values())


def test_a_replica_that_is_leaving_does_not_count() -> None:
    moving = partition(0, 1, 2, 3, removing=(3,))
    assert plan_exchange([moving], 3, 4, NO_RACKS) == {}


def test_too_few_brokers() -> None:
    partitions = [partition(0, 1, 2, 3)]
    with pytest.raises(InvalidReplicationAssignmentError, match="3 replicas"):
        plan_spread(partitions, {1: None, 2: None}, moved=partitions, balance=True)


def sized(*sizes: int) -> dict[TopicPartition, int]:
    return {TopicPartition("t", number): size for number, size in enumerate(sizes)}


def disk_use(
    partitions: list[PartitionInfo], plan: dict[int, list[int]], sizes: dict[TopicPartition, int]
) -> Counter[int]:
    used: Counter[int] = Counter()
    for p in partitions:
        for broker in plan.get(p.partition, p.replicas):
            used[broker] += sizes[TopicPartition("t", p.partition)]
    return used


def test_disk_use_is_evened_out_by_exchanging_large_replicas_for_small_ones() -> None:
    partitions = [partition(n, n % 2 + 1) for n in range(12)]
    sizes = sized(*(100 if n % 2 else 10 for n in range(12)))  # all of the large ones are on broker 2
    plan = numbers(plan_spread(partitions, {1: None, 2: None}, moved=partitions, balance=True, sizes=sizes))
    assert disk_use(partitions, plan, sizes) == {1: 330, 2: 330}
    assert len(plan) == 6
    assert Counter(plan.get(p.partition, p.replicas)[0] for p in partitions) == {1: 6, 2: 6}


def test_replicas_that_share_a_rack_move_even_if_all_brokers_hold_equally_many() -> None:
    racks = {1: "a", 2: "a", 3: "b", 4: "b"}
    partitions = [partition(0, 1, 2), partition(1, 3, 4)]
    plan = numbers(plan_spread(partitions, racks, moved=partitions, balance=True))
    after = [plan.get(p.partition, list(p.replicas)) for p in partitions]
    assert all({racks[broker] for broker in replicas} == {"a", "b"} for replicas in after)
    assert Counter(broker for replicas in after for broker in replicas) == {1: 1, 2: 1, 3: 1, 4: 1}


def test_a_new_broker_is_filled_with_partitions_of_all_sizes_and_nothing_else_moves() -> None:
    partitions = [partition(n, *((n + step) % 3 + 1 for step in range(2))) for n in range(24)]
    sizes = sized(*(n * 10 for n in range(24)))
    plan = numbers(plan_spread(partitions, NO_RACKS, moved=partitions, balance=False, onto=4, sizes=sizes))
    copied = [set(replicas) - set(partitions[number].replicas) for number, replicas in plan.items()]
    assert {broker for new in copied for broker in new} == {4}
    used = disk_use(partitions, plan, sizes)
    assert sum(4 in replicas for replicas in plan.values()) == 12
    assert abs(used[4] - sum(used.values()) / 4) < 0.15 * used[4]


WORKERS = {1001: 1, 1002: 2, 1003: 3, 2001: 1}


def after_plan(partitions: list[PartitionInfo], plan: dict[TopicPartition, list[int]]) -> list[list[int]]:
    """The replicas of all partitions afterwards. Checks rule 30."""
    after = [*({each.partition: list(each.replicas) for each in partitions} | numbers(plan)).values()]
    assert all(len({broker % 1000 for broker in replicas}) == len(replicas) for replicas in after)
    return after


def test_new_workers_get_their_share_of_their_own_brokers_replicas() -> None:
    partitions = [partition(n, *((n + step) % 3 + 1 for step in range(3))) for n in range(12)]
    brokers = dict.fromkeys((1, 2, 3, *WORKERS))
    sizes = {TopicPartition("t", n): 1_000 * n * n for n in range(12)}
    plan = plan_spread(partitions, brokers, moved=partitions, balance=True, sizes=sizes, workers=WORKERS)
    held = Counter(broker for replicas in after_plan(partitions, plan) for broker in replicas)
    assert held == {1: 4, 1001: 4, 2001: 4, 2: 6, 1002: 6, 3: 6, 1003: 6}
    plan = plan_spread(partitions, brokers, moved=partitions, balance=False, onto=2, workers=WORKERS)
    assert {broker for replicas in after_plan(partitions, plan) for broker in replicas} == {1, 2, 3, 1002}


def test_a_broker_is_replaced_with_all_its_workers() -> None:
    partitions = [partition(0, 1, 2), partition(1, 1001, 1002), partition(2, 2001, 1003), partition(3, 2, 3)]
    plan = plan_exchange(partitions, 1, 3, dict.fromkeys((2, 3, 1002, 1003)), workers=WORKERS)
    assert [[broker % 1000 for broker in each] for each in after_plan(partitions, plan)] == [
        [3, 2],
        [3, 2],
        [2, 3],
        [2, 3],
    ]
    assert {plan[TopicPartition("t", number)][0] for number in (0, 1)} == {3, 1003}


def test_workers_are_no_substitute_for_a_machine() -> None:
    partitions = [partition(0, 1, 2, 3)]
    with pytest.raises(InvalidReplicationAssignmentError, match="more than the 2 brokers"):
        plan_spread(partitions, dict.fromkeys((1, 1001, 2, 1002)), moved=partitions, balance=False, workers=WORKERS)
