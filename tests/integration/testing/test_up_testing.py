"""`klamm up --testing`, and the commands and the kit that use such a cluster from other processes."""

import json
import shutil
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psutil
import pytest
from confluent_kafka import Producer
from harness.free_ports import free_range
from harness.klamm_command import KLAMM, run_klamm
from harness.sample_project import assert_shows, write_files
from harness.samples import KAFKA_SERVERS, run_shell, sample
from harness.waiting import WAIT_S, wait_for
from klamm.console.local_nodes import FolderNodes
from klamm.deploy.machine.errors import ClusterStateError
from klamm.deploy.machine.standing_cluster import ClusterPlan, StandingCluster
from klamm.testing import Kit


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    folder, first = tmp_path_factory.mktemp("testing"), free_range(4)
    ports = [f"--{kind}-port={first + step}" for step, kind in enumerate(("broker", "controller", "kafka", "http"))]
    try:
        up = sample("shell-up").strip()
        command = f"{up} --brokers 1 --controllers 1 {' '.join(ports)}"
        assert "test cluster" in run_shell(command, folder)
        yield folder
    finally:
        run(folder, "down")
    wait_for(lambda: not control_processes(folder))
    assert "start it with `klamm up`" in run(folder, "fault list", code=1)
    run(folder, "clean --yes")
    assert not any(folder.iterdir())


@pytest.fixture
def kit(folder: Path) -> Iterator[Kit]:
    with Kit.attach(folder / ".klamm") as kit:
        kit.reset()
        kit.topic("orders", settings={"retention.ms": 7 * 86_400_000})
        yield kit


def run(folder: Path, command: str, code: int = 0) -> str:
    done = run_klamm(*command.split(), folder=folder, is_known=True)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


def seen(folder: Path, arguments: str) -> list[dict[str, Any]]:
    done = run_klamm("requests", "--json", *arguments.split(), folder=folder, is_known=True)
    return [json.loads(line) for line in done.stdout.splitlines()]


def send(kit: Kit, value: str) -> Producer:
    producer = Producer({"bootstrap.servers": kit.bootstrap_servers, "client.id": "shop", "log_level": 0})
    producer.produce("orders", value)
    return producer


def control_processes(folder: Path) -> list[psutil.Process]:
    wanted = ["klamm.testing.control_main", str(folder / ".klamm")]
    return [each for each in psutil.process_iter(["cmdline"]) if (each.info["cmdline"] or [])[-2:] == wanted]


def test_a_lost_response_doubles_a_record_that_moved_time_deletes(folder: Path, kit: Kit) -> None:
    assert "Produce --client shop --lose-response" in run(folder, "fault add Produce --client shop --lose-response")
    assert send(kit, "a").flush(WAIT_S) == 0
    assert "has hit Produce of client 'shop'" in run(folder, "fault wait")
    assert [record.text for record in kit.topic("orders").records()] == ["a", "a"]
    assert [each["outcome"] for each in seen(folder, "Produce --topic orders")] == ["response_lost", "answered"]
    assert [each["outcome"] for each in seen(folder, "--last 1")] == ["answered"]
    assert "response lost <== lose_response()" in run(folder, "requests")
    assert "Warning duplicate_records: Client 'shop'" in run(folder, "requests --client shop")
    assert json.loads(run(folder, "requests --warnings --json", code=3))["kind"] == "duplicate_records"
    assert "no warnings" in run(folder, "requests --warnings --allow duplicate_records")
    [fault] = json.loads(run(folder, "fault list --json"))
    assert (fault["state"], fault["hits"]) == ("done", 1)
    assert "Removed 1 fault." in run(folder, "fault clear")
    run(folder, "time advance 8d")
    assert kit.topic("orders").records() == []
    run(folder, "requests --forget")
    assert seen(folder, "Produce") == [] and "no warnings" in run(folder, "requests --warnings")


def follow(folder: Path, commands: str) -> str:
    """Runs the lines of a sample. Those of `klamm` run in this process, which is quicker."""
    lines = [line.partition(" #")[0] for line in commands.splitlines()]
    return "".join(run(folder, line[6:]) if line.startswith("klamm ") else run_shell(line, folder) for line in lines)


@pytest.mark.skipif(shutil.which("kcat") is None, reason="kcat is not installed (Debian: apt-get install kcat)")
def test_the_page_doubles_a_record_of_kcat(folder: Path, kit: Kit) -> None:
    output = follow(folder, sample("shell-duplicate", {KAFKA_SERVERS: kit.bootstrap_servers}))
    assert_shows(output, sample("shell-duplicate-output"))
    assert [record.text for record in kit.topic("invoices").records()] == ["invoice 1"] * 2
    with pytest.raises(AssertionError, match="duplicate_records"):
        follow(folder, sample("shell-after"))


def test_the_page_crashes_a_program_before_its_commit(folder: Path, kit: Kit, tmp_path: Path) -> None:
    write_files(tmp_path, sample("tutorial-service"))
    kit.topic("orders").seed([{"id": 1}])
    address = {"KAFKA_BOOTSTRAP_SERVERS": kit.bootstrap_servers}
    run_shell(sample("shell-crash", {"./billing": f"python {tmp_path}/billing.py"}), folder, address)
    assert (kit.group("billing").members(), kit.group("billing").committed()) == ([], {})
    assert len(kit.topic("invoices").records()) == 1
    follow(folder, sample("shell-after", {"--warnings": "--warnings --allow no_leave_group"}))
    assert seen(folder, "Produce") == []


def test_the_page_attaches_a_kit_around_another_suite(folder: Path, kit: Kit) -> None:
    def suite() -> None:
        producer = Producer({"bootstrap.servers": kit.bootstrap_servers, "enable.idempotence": True, "log_level": 0})
        producer.produce("invoices", b"1")
        assert producer.flush(WAIT_S) == 0

    own = {".klamm": folder / ".klamm", 'subprocess.run(["go", "test", "./..."], check=True)': "suite()"}
    exec(sample("shell-attach", own), {"suite": suite})
    assert [each.outcome for each in kit.requests("Produce")][-2:] == ["response_lost", "answered"]


def test_a_held_request_is_dropped_and_its_retry_released(folder: Path, kit: Kit) -> None:
    run(folder, "fault add Produce --times 2 --hold")
    assert "holds no request now" in run(folder, "fault release", code=3)
    producer = send(kit, "b")
    run(folder, "fault wait")
    assert "holding" in run(folder, "fault list")
    assert "Dropped 1 request." in run(folder, "fault drop")
    run(folder, "fault wait --hits 2")
    assert kit.topic("orders").records() == []
    assert "Released 1 request." in run(folder, "fault release")
    assert producer.flush(WAIT_S) == 0 and len(kit.topic("orders").records()) == 1


def test_a_fault_that_never_fired_has_an_exit_code_and_a_reason(folder: Path, kit: Kit) -> None:
    run(folder, "fault add Produce --topic ordres --error NOT_ENOUGH_REPLICAS")
    assert send(kit, "c").flush(WAIT_S) == 0
    assert "they had 'orders'" in run(folder, "fault wait --timeout 0", code=3)
    run(folder, "fault remove")
    assert "never fired" in run(folder, "fault clear", code=3)
    run(folder, "fault add Fetch --delay 0")
    run(folder, "fault clear --allow-unfired")


def test_mistakes_are_wrong_usage(folder: Path) -> None:
    for command, hint in {
        "fault add Produse --hold": "did you mean 'Produce'",
        "fault add Produce": "choose one of --error",
        "fault add Produce --hold --delay 1": "one action",
        "fault add Produce --hold --times many": "a number, or all",
        "fault add Produce --hold --broker 7": "there is no broker 7",
        "fault add Produce --error NOT_CONTROLLER": "never gives",
        "fault add Produce --kill": "klamm check",
        "fault add Fetch --bad-record null": "needs Produce",
        "fault wait 9999": "there is no fault 9999",
        "requests Produse": "did you mean 'Produce'",
        "requests Produce --forget": "takes no filter",
        "time advance 46": "have a unit",
    }.items():
        assert hint in run(folder, command, code=2)


def test_requests_are_followed(folder: Path, kit: Kit) -> None:
    assert send(kit, "before").flush(WAIT_S) == 0
    command = [KLAMM, "requests", "Produce", "--follow", "--json"]
    with subprocess.Popen(command, cwd=folder, stdout=subprocess.PIPE, text=True) as follower:
        assert follower.stdout is not None
        try:
            assert json.loads(follower.stdout.readline())["partitions"][0]["offset"] == 0
            assert send(kit, "after").flush(WAIT_S) == 0
            assert json.loads(follower.stdout.readline())["partitions"][0]["offset"] == 1
        finally:
            follower.send_signal(signal.SIGINT)
        assert follower.wait() == 0


def test_a_fault_outlives_a_broker_whoever_starts_it_and_ends_with_its_kit(folder: Path, kit: Kit) -> None:
    with Kit.attach(folder / ".klamm") as other:
        fault = other.on("Produce", times=None).delay(0)
        kit.cluster.kill(1)
        kit.cluster.start_node(1)
        console = FolderNodes(folder / ".klamm")
        console.act("kill", "broker-1")
        console.act("start", "broker-1")
        assert send(kit, "d").flush(WAIT_S) == 0
        assert fault.wait().client == "shop"
    assert [each["state"] for each in json.loads(run(folder, "fault list --json"))] == ["removed"]


def test_the_control_process_carries_out_interruptions(folder: Path, kit: Kit) -> None:
    before = kit.cluster.pid_of(1)
    run(folder, "fault add Produce --kill-broker")
    producer = send(kit, "f")
    run(folder, "fault wait")
    assert kit.cluster.pid_of(1) not in (None, before) and producer.flush(WAIT_S) == 0
    run(folder, "fault add Produce --rebalance")
    assert send(kit, "g").flush(WAIT_S) == 0
    assert "could not be carried out: no group has members" in run(folder, "fault clear", code=3)


def test_a_second_up_brings_back_the_control_process(folder: Path, kit: Kit) -> None:
    [process] = control_processes(folder)
    process.kill()
    wait_for(lambda: not control_processes(folder))
    with pytest.raises(ClusterStateError, match="klamm up"):
        kit.requests()
    assert "started again" in run(folder, "up")
    fault = kit.on("Produce").delay(0)
    assert send(kit, "e").flush(WAIT_S) == 0 and fault.hits == 1


def test_other_clusters_say_what_to_do(tmp_path: Path) -> None:
    assert "klamm up --testing" in run(tmp_path, "fault list", code=1)
    StandingCluster.create(tmp_path / ".klamm", ClusterPlan())
    for command in ("fault add --hold", "requests", "time advance 1s"):
        assert "was started without --testing" in run(tmp_path, command, code=1)
    with pytest.raises(ClusterStateError, match="klamm up --testing"):
        Kit.attach(tmp_path / ".klamm")
