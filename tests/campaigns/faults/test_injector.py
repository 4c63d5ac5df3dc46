"""Faults hold a node one at a time, their breaks add up, their errors are reported, and schedules limit them."""

import math
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest
from harness.waiting import wait_for
from klamm.deploy.machine.errors import WaitTimeoutError
from klamm.deploy.machine.layout import NodeSpec

from campaigns.cluster.hosts import Route
from campaigns.faults.injector import Injection, Injector, Skipped, Testbed
from campaigns.faults.plan import FaultKind, PlannedFault
from campaigns.faults.schedules import FAULTS_AT_ONCE_MAX, OneAtATime, Overlapping
from campaigns.workload import Options

SPECS = [NodeSpec("broker", number, "127.0.0.1", 0, Path("/")) for number in (1, 2, 3)]
type Inject = Callable[[Injection[Any]], None]


def new_testbed() -> Testbed[Any]:
    """Its network collects the breaks in `broken`, and its workload the faults in `faults`."""
    broken: list[object] = []
    faults: list[object] = []
    network = SimpleNamespace(broken=broken, set_broken_routes=broken.append)
    cluster = SimpleNamespace(network=network, is_running=lambda _: True, is_available=lambda: True)
    return Testbed(cast(Any, SimpleNamespace(cluster=cluster, faults=faults, note_fault=faults.append)))


def follow(injector: Injector, *kinds: FaultKind) -> None:
    """Starts the faults as early as the schedule allows, and waits for their ends."""
    plan = [PlannedFault(number, kind, 0.0, 0.0, number) for number, kind in enumerate(kinds)]
    Overlapping(calm_s=0.0).follow(injector, plan, math.inf)


def overlap(inject: Inject, count: int = 1) -> Injector:
    follow(injector := Injector(new_testbed()), *[FaultKind("kill", inject)] * count)
    return injector


def test_a_node_is_held_by_one_fault_at_a_time() -> None:
    testbed, entered = new_testbed(), threading.Event()

    def second() -> None:
        with testbed.claim([SPECS[0]]) as held:
            assert held
            entered.set()

    with ThreadPoolExecutor() as pool, testbed.claim([SPECS[0]]) as held:
        assert held and testbed.free(SPECS) == SPECS[1:]
        pool.submit(second)
        with testbed.claim([SPECS[1]]) as other:
            assert other, "other nodes are free"
        assert not entered.is_set()
    assert entered.is_set()
    assert testbed.free(SPECS) == SPECS


def test_a_fault_that_needs_all_nodes_gets_them_before_others_take_one_more() -> None:
    testbed, order = new_testbed(), []

    def claim(specs: list[NodeSpec]) -> None:
        with testbed.claim(specs) as held:
            order.append((len(specs), held))

    with ThreadPoolExecutor() as pool, testbed.claim([SPECS[0]]):
        pool.submit(claim, SPECS)
        wait_for(lambda: testbed._waiting_for_several)
        pool.submit(claim, [SPECS[2]])
    assert order == [(3, True), (1, True)]


def test_a_fault_is_skipped_if_another_holds_its_resource() -> None:
    testbed = new_testbed()
    with testbed.exclusive("the disks"), testbed.exclusive("a clock"), pytest.raises(Skipped):
        testbed.exclusive("the disks").__enter__()
    with testbed.exclusive("the disks"):
        pass


def test_breaks_of_several_faults_add_up() -> None:
    testbed = new_testbed()
    one, other = frozenset({Route("a", "b"), Route("b", "a")}), frozenset({Route("a", "b"), Route("a", "c")})
    testbed.break_routes(1, one)
    testbed.break_routes(2, other)
    testbed.break_routes(1, frozenset())
    testbed.break_routes(2, frozenset())
    assert testbed.workload.cluster.network.broken == [one, one | other, other, frozenset()]


def test_the_workload_learns_when_a_fault_begins_and_when_it_ends() -> None:
    injector = overlap(lambda fault: fault.begin("broker-1", "by chance"))
    began, ended = injector.testbed.workload.faults
    assert (began.kind, began.target, began.detail, began.ended_ns) == ("kill", "broker-1", "by chance", None)
    assert ended.began_ns == began.began_ns <= ended.ended_ns
    assert injector.done == {"kill": 1} and not injector.skipped and not injector.problems


def test_a_fault_that_is_not_possible_is_counted_as_skipped() -> None:
    def refuse(_: Injection[Any]) -> None:
        raise Skipped("nobody leads")

    injector = overlap(refuse, count=3)
    assert not injector.testbed.workload.faults and not injector.done and not injector.problems
    assert injector.skipped == {"kill": 3}


@pytest.mark.parametrize("error", [WaitTimeoutError("broker-9 is not unfenced"), KeyError("broker-9")])
def test_any_error_of_a_fault_is_a_problem(error: Exception) -> None:
    def fail(fault: Injection[Any]) -> None:
        fault.begin("broker-1")
        raise error

    injector = overlap(fail)
    (problem,) = injector.problems
    assert "broker-9" in problem
    assert injector.done == {"kill": 1} and injector.testbed.workload.faults[-1].ended_ns is not None


def test_after_too_many_faults_the_next_waits_until_the_cluster_accepts_writes() -> None:
    injector, is_available, was_asked = Injector(new_testbed()), threading.Event(), threading.Event()
    injector.testbed.workload.cluster.is_available = lambda: was_asked.set() or is_available.is_set()
    ends = [threading.Event() for _ in range(FAULTS_AT_ONCE_MAX + 1)]
    begun: list[int] = []
    waits = threading.Event()

    def last(fault: Injection[Any]) -> None:
        begun.append(fault.planned.number)
        ends[fault.planned.number].wait(60)

    def active() -> int:
        if (count := Injector.active(injector)) >= FAULTS_AT_ONCE_MAX:
            waits.set()
        return count

    injector.active = active  # type: ignore[method-assign]
    with ThreadPoolExecutor() as pool:
        pool.submit(follow, injector, *[FaultKind("kill", last)] * len(ends))
        assert waits.wait(30)
        for end in ends[1:]:
            end.set()
        assert was_asked.wait(30)
        assert len(begun) == FAULTS_AT_ONCE_MAX
        is_available.set()
        wait_for(lambda: len(begun) == len(ends))
        ends[0].set()


def test_security_changes_do_not_wait_for_faults() -> None:
    injector, all_have_begun = Injector(new_testbed()), threading.Barrier(FAULTS_AT_ONCE_MAX + 2, timeout=30)

    def last(_: Injection[Any]) -> None:
        all_have_begun.wait()

    change = FaultKind("change", last, is_security_change=True)
    follow(injector, *[FaultKind("kill", last)] * FAULTS_AT_ONCE_MAX, change, change)
    assert not injector.problems


def test_one_at_a_time_checks_after_each_round_and_stops_at_the_first_error(tmp_path: Path) -> None:
    steps: list[str] = []
    kinds = [FaultKind("kill", lambda _: steps.append("fault"))]

    def check() -> None:
        steps.append("check")
        assert len(steps) < 8, "a record is lost"

    OneAtATime().run(Injector(new_testbed()), kinds, Options(1, tmp_path, math.inf, rounds=3), check)
    assert steps == ["fault", "check"] * 3
    with pytest.raises(AssertionError, match="a record is lost"):
        OneAtATime().run(Injector(new_testbed()), kinds, Options(1, tmp_path, math.inf, rounds=3), check)
    assert steps == ["fault", "check"] * 4
