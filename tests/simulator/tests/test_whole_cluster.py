"""A few seeds of the whole simulated cluster; `make simulate` runs a thousand."""

import subprocess
import sys
from pathlib import Path

import pytest
from harness.waiting import COMMAND_TIMEOUT_S
from klamm.client import TopicPartition
from simulator.administration import operate
from simulator.campaign import History, histories_of, story_of
from simulator.faults import image_of
from simulator.run import Outcome, run_plan, run_script
from simulator.schedule import Fault, Plan, draw
from simulator.shrink import shrink
from simulator.worlds.cluster import ClusterWorld
from simulator.worlds.table import WORLDS, World

SEEDS = (*range(7), 36)  # with a throttle for replication


@pytest.mark.job("long", keep=2)
@pytest.mark.parametrize("seed", SEEDS)
def test_every_rule_holds_while_everything_fails(seed: int) -> None:
    outcome = run_plan(draw(seed))
    if outcome.error is not None:
        pytest.fail(f"{outcome.error}\n{outcome.transcript}\nagain: make simulate SEED={seed}")
    assert outcome.acked


@pytest.mark.parametrize("seed", range(3))
def test_every_rule_holds_on_bad_links(seed: int) -> None:
    WORLDS["links"].play(seed)


@pytest.mark.job("tools")
def test_the_command_runs_seeds_in_worker_processes() -> None:
    tests = Path(__file__).parents[2]
    command = [sys.executable, "-m", "simulator", "--first", "40", "--seeds", "2", "--jobs", "2"]
    done = subprocess.run(command, cwd=tests, capture_output=True, text=True, timeout=COMMAND_TIMEOUT_S, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert ": 0 failed" in done.stdout
    assert "cluster: 2 runs" in done.stdout and "transactions: 4 runs" in done.stdout


def test_even_the_shortest_campaign_runs_every_world() -> None:
    assert {history.world for history in histories_of(range(41, 42))} == set(WORLDS)


def test_the_next_campaign_has_new_seeds_for_every_world() -> None:
    assert set(histories_of(range(100, 200))).isdisjoint(histories_of(range(200, 300)))


def test_the_story_of_a_failure_has_its_events_and_the_command_to_repeat_it(monkeypatch: pytest.MonkeyPatch) -> None:
    def play(seed: int) -> list[str]:
        error = AssertionError("a record is lost")
        error.add_note("kill broker-1")
        raise error

    monkeypatch.setitem(WORLDS, "share", World(play))
    has_passed, story = story_of(History("share", 17))
    assert not has_passed
    assert "kill broker-1" in story
    assert "make simulate WORLD=share SEED=17" in story


def test_a_plan_is_its_seeds_alone() -> None:
    assert [draw(seed) for seed in range(50)] == [draw(seed) for seed in range(50)]
    assert len({fault.kind for seed in range(500) for fault in draw(seed).faults}) > 25


def test_a_failure_is_made_as_short_as_it_can_be() -> None:
    """Two of the faults cause the failure. The others are removed, and these two stay unchanged."""
    guilty = {"power_all", "reset"}

    def run(plan: Plan) -> Outcome:
        fails = guilty <= {fault.kind for fault in plan.faults}
        return Outcome(plan, AssertionError("lost") if fails else None, "", 1, 1.0, "")

    kinds = ["calm", "cut", "power_all", "reconnect", "calm", "calm", "reset", "calm", "cut"]
    faults = tuple(Fault(10 * place, kind, place) for place, kind in enumerate(kinds))
    plan = Plan(1, 3, (), (1.0,), faults, 2)
    shortest = shrink(run(plan), run=run).plan
    assert shortest.faults == (faults[2], faults[6])


def test_a_failure_of_another_kind_is_not_taken_for_the_same() -> None:
    def run(plan: Plan) -> Outcome:
        error = AssertionError("liveness: x") if len(plan.faults) == 4 else ValueError("other")
        return Outcome(plan, error, "", 1, 1.0, "")

    plan = Plan(1, 3, (), (1.0,), tuple(Fault(place, "calm", place) for place in range(4)), 2)
    assert shrink(run(plan), run=run).plan == plan


def test_a_replica_that_comes_back_after_its_log_was_set_aside_starts_empty() -> None:
    """The oracles must not expect the records of the old log in the new one."""

    async def script(world: ClusterWorld) -> None:
        broker = world.brokers[3]

        def segments() -> list[str]:
            return world.damage.files(broker, "t-0/*.log")

        def reassign(replicas: list[int]) -> None:
            moves = {TopicPartition("t", 0): replicas}
            operate(world, f"reassign {moves}", lambda admin: admin.alter_partition_reassignments(moves))

        await world.until(lambda: len(segments()) > 1, "a segment is full")
        broker.kill()
        reassign([1, 2])
        await world.until(lambda: image_of(world).topics["t"].partitions[0].replicas == (1, 2), "the partition moves")
        broker.start()
        await world.until(lambda: not segments(), "the log is set aside")

        for other in (1, 2):  # keeps the new log empty while the oracles look at it
            world.network.break_link(broker.host, world.brokers[other].host)
        reassign([1, 2, 3])
        await world.until(lambda: bool(segments()), "the broker has a new log")

    run_script(script, has_damage=False)
