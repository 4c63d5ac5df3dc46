"""The assignor of streams groups."""

import pytest
from harness.streams_groups import tasks
from klamm.broker.groups.streams.sticky_assignor import AssignorMember, assign
from klamm.broker.groups.streams.topology import NO_TASKS, TaskId

STATEFUL = [TaskId("1", number) for number in range(4)]
STATELESS = [TaskId("0", number) for number in range(4)]


def test_a_new_member_gets_its_share_of_tasks_with_and_without_state_and_no_others_move() -> None:
    old = AssignorMember("a", tasks("0_0 0_1 0_2 0_3 1_0 1_1 1_2 1_3"), {})
    assigned = assign({"a": old, "b": AssignorMember("b", NO_TASKS, {})}, STATEFUL, STATELESS, 1)
    assert assigned == {"a": tasks("0_0 0_1 1_0 1_1", "1_2 1_3"), "b": tasks("0_2 0_3 1_2 1_3", "1_0 1_1")}


@pytest.mark.rules("K7")
def test_an_owner_gives_up_the_tasks_whose_state_the_new_member_has() -> None:
    back = AssignorMember("b", NO_TASKS, {TaskId("1", 0): 5, TaskId("1", 2): 5})
    assigned = assign({"a": AssignorMember("a", tasks("1_0 1_1 1_2 1_3"), {}), "b": back}, STATEFUL, [], 0)
    assert assigned["b"] == tasks("1_0 1_2")


@pytest.mark.rules("K7")
def test_a_restarted_process_gets_its_task_back_although_an_idle_thread_has_the_state_of_another() -> None:
    """Process a must give up one of its two tasks. Process b has an idle thread, but it already has its share."""
    members = {
        "a1": AssignorMember("a", tasks("1_0"), {}),
        "a2": AssignorMember("a", tasks("1_1"), {}),
        "b1": AssignorMember("b", tasks("1_2"), {}),
        "b2": AssignorMember("b", NO_TASKS, {TaskId("1", 1): 5}),
        "restarted": AssignorMember("c", NO_TASKS, {TaskId("1", 0): 5}),
        "empty": AssignorMember("d", NO_TASKS, {}),
    }
    assert assign(members, STATEFUL[:3], [], 0)["restarted"] == tasks("1_0")


def test_a_task_without_an_owner_goes_to_its_standby_and_else_to_the_highest_offsets() -> None:
    first, second = STATEFUL[:2]
    members = {
        "a": AssignorMember("a", NO_TASKS, {first: 900, second: 1}),
        "b": AssignorMember("b", NO_TASKS, {second: 2}),
        "c": AssignorMember("c", tasks("", "1_0"), {}),
    }
    assert assign(members, [first, second], [], 0) == {"a": NO_TASKS, "b": tasks("1_1"), "c": tasks("1_0")}


def test_fewer_tasks_than_threads_are_spread_over_the_processes() -> None:
    members = {f"a{n}": AssignorMember("a", tasks(f"1_{n}"), {}) for n in range(4)}
    members |= {f"b{n}": AssignorMember("b", NO_TASKS, {}) for n in range(4)}
    busy = [member_id[0] for member_id, given in assign(members, STATEFUL, [], 0).items() if given.active]
    assert busy == ["a", "a", "b", "b"]


def test_a_standby_goes_to_another_zone_if_there_is_one() -> None:
    zones = {"a": "east", "b": "east", "c": "west"}
    members = {one: AssignorMember(one, NO_TASKS, {}, frozenset({("zone", zone)})) for one, zone in zones.items()}
    assert assign(members, STATEFUL[:1], [], 1) == {"a": tasks("1_0"), "b": NO_TASKS, "c": tasks("", "1_0")}
    assert assign(members, STATEFUL[:1], [], 2)["b"] == tasks("", "1_0")
