"""The commands that move partitions (`rebalance`, `broker drain`, ...): what they print, and their exit codes."""

import json
from pathlib import Path
from typing import Any

import pytest
import typer
from harness.fake_admin import MovingAdmin, connect_commands_to
from harness.klamm_command import klamm
from klamm.base.units import size_text
from klamm.cli.moves import parse_rate
from klamm.operations import moves
from klamm.proto.errors import ClusterAuthorizationFailedError, KafkaTimeoutError, NotControllerError


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> MovingAdmin:
    cluster = MovingAdmin()
    connect_commands_to(cluster, monkeypatch)
    monkeypatch.setattr(moves, "_POLL_SECONDS", 0)
    return cluster


def run(command: str, exit_code: int = 0) -> Any:
    done = klamm(*command.split())
    assert done.exit_code == exit_code, (done.output, done.exception)
    return done


def test_the_plan_names_the_bytes_and_changes_nothing(cluster: MovingAdmin) -> None:
    shown = run("rebalance").stdout
    assert "4 partitions would change, and 4.00 MB be copied." in shown
    assert "6 -> 2" in shown and "0 B -> 2.00 MB" in shown
    planned = json.loads(run("rebalance --json").stdout)["partitions"]
    assert [move["copied_bytes"] for move in planned] == [1_000_000] * 4
    assert cluster.on(1) == 6


def test_a_few_partitions_move_at_a_time_and_are_throttled(cluster: MovingAdmin) -> None:
    done = run("rebalance --execute --at-once 2 --throttle 50MB")
    assert [cluster.on(broker) for broker in (1, 2, 3)] == [2, 2, 2]
    assert cluster.moving_most == 2
    assert cluster.rates_seen == {"50000000"}
    assert not any(cluster.configs.values())
    assert done.stderr.startswith("4 partitions left to move, 4.00 MB to copy\n")
    assert done.stdout.endswith("All replicas are in place.\n")
    assert run("rebalance --execute --at-once 2").stdout == "Nothing has to move.\n"


def test_after_an_interrupt_the_throttles_are_gone_and_a_second_run_goes_on(cluster: MovingAdmin) -> None:
    command = "rebalance --drain 1 --execute --at-once 2 --throttle 1000"
    cluster.interrupt_after = 1
    assert "klamm partitions cancel" in run(command, 130).stderr
    assert not any(cluster.configs.values())
    assert cluster.on(1) > 0
    cluster.interrupt_after = None
    run(command)
    assert [cluster.on(broker) for broker in (1, 2, 3)] == [0, 3, 3]


def test_the_throttle_of_a_killed_run_is_removed_even_if_nothing_is_left_to_move(cluster: MovingAdmin) -> None:
    run("rebalance --execute")
    cluster.configs["3"] = {"leader.replication.throttled.rate": "1"}
    run("rebalance --execute --throttle 1000")
    assert not any(cluster.configs.values())


def test_moves_of_an_earlier_run_are_waited_for(cluster: MovingAdmin) -> None:
    cluster.alter_partition_reassignments({("t", number): [2 + number % 2] for number in range(2, 6)})
    run("rebalance --execute --at-once 1")
    assert not any(partition.adding_replicas for partition in cluster.partitions.values())


def test_a_new_broker_gets_its_share(cluster: MovingAdmin) -> None:
    run("rebalance --onto 3 --execute --json")
    assert [cluster.on(broker) for broker in (1, 2, 3)] == [3, 0, 3]


def test_a_cancelled_move_ends_the_command(cluster: MovingAdmin) -> None:
    cluster.cancel = True
    assert "was cancelled" in run("rebalance --execute --throttle 1000", 1).stderr
    assert not any(cluster.configs.values())


@pytest.mark.parametrize(("command", "on_second"), [("drain 1", 3), ("replace 1 2", 6)])
def test_a_lost_broker_is_replaced_with_a_throttle(cluster: MovingAdmin, command: str, on_second: int) -> None:
    cluster.down = {1}
    assert run(f"broker {command} --throttle 50MB").stdout.splitlines()[-1].startswith("Unregistered broker-1 from the")
    assert (cluster.on(1), cluster.on(2)) == (0, on_second)
    assert cluster.rates_seen == {"50000000"}
    assert cluster.unregistered == [1]


def test_a_throttle_is_removed_once_there_is_a_new_active_controller(cluster: MovingAdmin) -> None:
    cluster.refusals = [NotControllerError("none is active"), KafkaTimeoutError("none is active")]
    assert "cannot be removed yet: none is active" in run("broker drain 1 --throttle 1000").stderr
    assert not any(cluster.configs.values())


def test_an_interrupted_drain_has_no_throttle_and_is_finished_by_the_next(cluster: MovingAdmin) -> None:
    cluster.alter_partition_reassignments({("t", 0): [2]})
    cluster.interrupt_after = 0
    run("broker drain 1 --throttle 1000", 130)
    assert not any(cluster.configs.values())
    cluster.interrupt_after = None
    run("broker drain 1")
    assert cluster.on(1) == 0


def test_a_throttle_that_stays_is_reported(cluster: MovingAdmin) -> None:
    cluster.refusals = [ClusterAuthorizationFailedError("the permission was taken away")]
    errors = run("rebalance --execute --throttle 1000", 1).stderr
    assert "The throttle is still set" in errors and "klamm: the permission was taken away" in errors


def test_both_commands_plan_the_same_and_consider_sizes(cluster: MovingAdmin) -> None:
    cluster.size_of_first = 100_000_000
    plan = json.loads(run("rebalance --json").stdout)
    assert json.loads(run("partitions reassign --all-topics --json").stdout) == plan
    assert 0 not in {move["partition"] for move in plan["partitions"]}  # the largest one stays where it is


@pytest.mark.parametrize(
    ("command", "held"),
    [("partitions reassign --all-topics --execute --wait", [2, 2, 2]), ("broker drain 1", [0, 3, 3])],
)
def test_a_plan_is_possible_while_a_broker_does_not_respond(
    cluster: MovingAdmin, command: str, held: list[int]
) -> None:
    cluster.hanging = True
    assert "does not consider the sizes of partitions: broker 2 does not answer" in run(command).stderr
    assert [cluster.on(broker) for broker in (1, 2, 3)] == held


def test_a_file_that_names_an_unknown_partition_moves_nothing(cluster: MovingAdmin, tmp_path: Path) -> None:
    file = tmp_path / "plan.json"
    moved = [{"topic": "t", "partition": number, "replicas": [2]} for number in (0, 9)]
    file.write_text(json.dumps({"version": 1, "partitions": moved}))
    refused = klamm("partitions", "reassign", "--reassignment-json-file", str(file), "--execute", "--wait")
    assert (refused.exit_code, refused.stderr) == (1, "klamm: topic 't' has no partition 9\n")
    assert cluster.on(1) == 6


def test_a_move_without_a_leader_suggests_an_unclean_election(cluster: MovingAdmin) -> None:
    cluster.partitions[0] = cluster.partitions[0]._replace(leader=None)
    errors = run("partitions reassign t:0 --replicas 2 --execute --wait").stderr
    assert "klamm partitions elect-leaders --election-type unclean t:0\n" in errors


@pytest.mark.parametrize(
    ("text", "rate"),
    [("50MB", 50_000_000), ("1.5 MB/s", 1_500_000), ("10MiB", 10_485_760), ("800", 800), ("2k", 2_000)],
)
def test_rates(text: str, rate: int) -> None:
    assert parse_rate(text) == rate


@pytest.mark.parametrize("text", ["0", "fast", "-5MB", "5XB", "0.1"])
def test_other_rates_are_refused(text: str) -> None:
    with pytest.raises(typer.BadParameter, match="50MB"):
        parse_rate(text)


def test_sizes() -> None:
    assert [size_text(size) for size in (0, 999, 1_000, 12_345, 123_456_789)] == [
        *("0 B", "999 B", "1.00 kB", "12.3 kB", "123 MB")
    ]
