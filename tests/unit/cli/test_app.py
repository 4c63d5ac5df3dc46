"""The klamm command as a user types it, without a running cluster."""

import json
import os
import socket
import socketserver
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from unittest.mock import Mock

import pytest
import typer
from harness.fake_broker import FakeCluster
from harness.free_ports import free_range
from klamm.base.build_info import VERSION_LINE
from klamm.cli.app import main
from klamm.cli.console import listen
from klamm.cli.terminal import output as terminal
from klamm.cli.terminal.output import client_errors
from klamm.client.config import DEFAULT_BOOTSTRAP_SERVERS
from klamm.client.network.loop_thread import loop_thread
from klamm.client.structs import Problem, ProblemList
from klamm.controller.format import main as format_command
from klamm.controller.raft.contract import WAY_OUT
from klamm.deploy.machine.cluster_processes import ClusterProcesses
from klamm.deploy.machine.errors import DeployError
from klamm.deploy.machine.node_process import ProcessState
from klamm.deploy.machine.standing_cluster import ClusterPlan, StandingCluster, state_path
from klamm.operations.status.cluster_status import ClusterStatus, NodeStatus, TopicStatus
from klamm.proto.broker_pb2 import ProducerHeartbeat
from klamm.proto.errors import KafkaTimeoutError
from klamm.proto.severity import Severity


@dataclass(frozen=True)
class Done:
    code: int
    output: str
    errors: str


type Klamm = Callable[..., Done]


@pytest.fixture
def klamm(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Klamm:
    """Runs a command in an empty folder."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("KLAMM_BOOTSTRAP_SERVERS", raising=False)
    monkeypatch.setenv("COLUMNS", "200")

    def run(*arguments: str) -> Done:
        monkeypatch.setattr(sys, "argv", ["klamm", *arguments])
        with pytest.raises(SystemExit) as end:
            main()
        code, (output, errors) = end.value.code, capsys.readouterr()
        if isinstance(code, str):  # Python writes the text to standard error and exits with 1
            return Done(1, output, f"{errors}{code}\n")
        return Done(code or 0, output, errors)

    return run


@pytest.fixture
def taken_port() -> Iterator[int]:
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        listener.listen()
        yield listener.getsockname()[1]


def _free_ports() -> list[int]:
    first = free_range(30)
    return [first, first + 10, first + 20]


def _small_cluster() -> list[str]:
    """Options for one broker and one controller."""
    kafka, broker, controller = map(str, _free_ports())
    ports = ["--kafka-port", kafka, "--broker-port", broker, "--controller-port", controller]
    return ["--brokers", "1", "--controllers", "1", *ports]


# --- up ----------------------------------------------------------------------------------------------------------


def test_up_refuses_the_data_folder_of_a_kafka_broker(klamm: Klamm) -> None:
    Path("meta.properties").write_text("version=1\n", encoding="utf-8")
    done = klamm("up")
    assert done.code == 1 and "is the data folder of a broker of Apache Kafka or Klamm" in done.errors
    assert os.listdir() == ["meta.properties"]


def test_a_first_start_on_a_taken_port_leaves_no_cluster_behind(
    klamm: Klamm, taken_port: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(StandingCluster, "start", lambda _, on_progress: None)
    options = _small_cluster()
    refused = klamm("up", *options, "--kafka-port", str(taken_port))
    assert refused.code == 1
    assert f"port {taken_port} on 127.0.0.1 is in use by" in refused.errors
    assert f"pid {os.getpid()}" in refused.errors
    assert refused.errors.endswith("choose other ports with --kafka-port\n")
    assert list(Path().iterdir()) == []
    again = klamm("up", *options)
    assert again.code == 0, again.errors
    assert f"127.0.0.1:{options[5]}" in again.output


def test_up_prints_short_lines_and_no_address_of_a_controller(klamm: Klamm, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(StandingCluster, "start", lambda _, on_progress: None)
    first = free_range(15)
    ports = f"--kafka-port {first} --broker-port {first + 3} --controller-port {first + 6} --http-port {first + 9}"
    shown = klamm("up", *ports.split()).output
    assert f":{first + 3}" in shown and f":{first + 6}" not in shown
    assert f":{first + 9}/metrics" in shown and str(first + 14) in shown
    assert max(map(len, shown.splitlines())) <= 80
    assert f":{first + 6}" not in klamm("status").output + klamm("status", "--json").output


def test_every_option_whose_ports_are_taken_is_named(klamm: Klamm, taken_port: int) -> None:
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        listener.listen()
        second = listener.getsockname()[1]
        refused = klamm("up", *_small_cluster(), "--kafka-port", str(taken_port), "--controller-port", str(second))
    assert refused.errors.endswith("choose other ports with --kafka-port and --controller-port\n")


@pytest.mark.parametrize("has_own_cluster", [False, True])
def test_up_names_the_folder_of_the_cluster_that_has_its_ports(klamm: Klamm, has_own_cluster: bool) -> None:
    options = _small_cluster()
    plan = ClusterPlan(1, 1, first_kafka_port=int(options[5]), first_broker_port=int(options[7]))
    other = StandingCluster.create(Path("other project/.klamm"), plan).layout
    if has_own_cluster:
        StandingCluster.create(Path(".klamm"), replace(plan, first_controller_port=int(options[9])))
    other.brokers[0].folder.mkdir()
    other.brokers[0].config_path.touch()
    program = [sys.executable, "-c", "import sys; sys.stdin.read()"]
    with socket.create_server(("127.0.0.1", plan.first_kafka_port)) as listener:
        node = subprocess.Popen(
            program, cwd=other.brokers[0].folder, stdin=subprocess.PIPE, pass_fds=[listener.fileno()]
        )
    with node:
        refused = klamm("up", *options)
    assert refused.code == 1
    assert f"a Klamm cluster already runs from {other.folder}" in refused.errors
    assert f"`klamm down --folder '{other.folder}'`" in refused.errors


def test_an_existing_cluster_keeps_its_ports(klamm: Klamm, taken_port: int) -> None:
    _, broker, controller = _free_ports()
    plan = ClusterPlan(1, 1, first_broker_port=broker, first_controller_port=controller, first_kafka_port=taken_port)
    StandingCluster.create(Path(".klamm"), plan)
    refused = klamm("up")
    assert refused.code == 1
    assert f"port {taken_port}" in refused.errors
    assert "stop that program first, because the cluster in .klamm cannot change its ports" in refused.errors


@pytest.mark.parametrize(
    ("paused", "expected_starts"),
    [((), [["controller-3", "broker-3"]]), ((1, 2), []), ((1,), [["controller-3", "broker-3"]])],
)
def test_up_starts_the_nodes_that_are_down_together_if_they_can_have_a_quorum(
    klamm: Klamm, monkeypatch: pytest.MonkeyPatch, paused: tuple[int, ...], expected_starts: list[list[str]]
) -> None:
    cluster = StandingCluster.create(Path(".klamm"), ClusterPlan(3, 3))
    states = {spec.name: ProcessState.RUNNING for spec in cluster.layout.nodes}
    states |= dict.fromkeys(("controller-3", "broker-3"), ProcessState.DOWN)
    states |= {f"controller-{number}": ProcessState.PAUSED for number in paused}
    starts: list[list[str]] = []
    monkeypatch.setattr(StandingCluster, "states", lambda _: states)
    monkeypatch.setattr(StandingCluster, "status", lambda _: _status())
    monkeypatch.setattr(
        StandingCluster, "start_node", lambda _, *specs, **__: starts.append([spec.name for spec in specs])
    )
    done = klamm("up")
    assert starts == expected_starts
    assert done.code == (1 if paused else 0)
    assert all(f"klamm controller resume {number}" in done.output for number in paused)


@pytest.mark.parametrize(
    ("options", "to_change"),
    [
        (["--kafka-port", "9190"], "--kafka-port"),
        (["--broker-port", "9290"], "--broker-port"),
        (["--controller-port", "9092"], "--controller-port"),
        (["--kafka-port", "9192", "--broker-port", "9192"], "--kafka-port"),
        (["--kafka-port", "7000", "--broker-port", "7001", "--controller-port", "8000"], "--kafka-port"),
    ],
)
def test_ports_of_the_cluster_itself_that_overlap(klamm: Klamm, options: list[str], to_change: str) -> None:
    refused = klamm("up", *options)
    assert refused.code == 2
    assert f"Invalid value for {to_change}" in refused.errors
    assert "overlap" in refused.errors
    assert list(Path().iterdir()) == []


# --- folders without a cluster -----------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "command", ["up", "down", "status", "clean --yes", "broker kill 1", "controller start 1", "controller readmit 1"]
)
def test_a_file_in_place_of_the_folder(klamm: Klamm, command: str) -> None:
    Path("FILE").write_text("mine", encoding="utf-8")
    assert klamm(*command.split(), "--folder", "FILE") == Done(1, "", "klamm: FILE: Not a directory\n")
    assert Path("FILE").read_text(encoding="utf-8") == "mine"


@pytest.mark.parametrize("command", ["up", "status"])
def test_an_os_error_is_one_line(klamm: Klamm, command: str) -> None:
    name = "x" * 300
    done = klamm(*command.split(), *(_small_cluster() if command == "up" else []), "--folder", name)
    assert (done.code, done.output) == (1, "")
    assert done.errors.startswith(f"klamm: {name}")
    assert done.errors.endswith(": File name too long\n")
    assert done.errors.count("\n") == 1


@pytest.mark.parametrize("command", ["up", "down", "clean --yes"])
def test_nodes_whose_folder_was_removed_are_found(klamm: Klamm, command: str) -> None:
    """Otherwise they would write into the folder of a new cluster."""
    config = Path(".klamm/broker-1/node.properties").absolute()
    program = [sys.executable, "-c", "import sys; sys.stdin.read()", str(config)]
    with subprocess.Popen(program, stdin=subprocess.PIPE) as node:
        done = klamm(*command.split())
        assert not Path(".klamm").exists()
        assert (done.code, done.output) == (1, "")
        assert f"stop them with `kill {node.pid}`" in done.errors
        node.communicate()
    assert klamm("down").code == 0


# --- clean -------------------------------------------------------------------------------------------------------


def test_clean_names_the_files_that_it_keeps(klamm: Klamm) -> None:
    Path("notes.txt").write_text("mine", encoding="utf-8")
    StandingCluster.create(Path(), ClusterPlan(1, 1))
    done = klamm("clean", "--yes", "--folder", ".")
    assert (done.code, done.errors) == (0, "")
    assert "notes.txt" in done.output
    assert [path.name for path in Path().iterdir()] == ["notes.txt"]


def test_clean_removes_a_folder_without_other_files(klamm: Klamm) -> None:
    StandingCluster.create(Path(".klamm"), ClusterPlan(1, 1))
    assert klamm("clean", "--yes") == Done(0, "Deleted the cluster in .klamm.\n", "")
    assert list(Path().iterdir()) == []


@pytest.mark.parametrize(("other_key", "is_kept"), [("copy/rounds/restored-from-own", True), ("old/replaced", False)])
def test_clean_keeps_a_bucket_that_another_cluster_uses(
    klamm: Klamm, monkeypatch: pytest.MonkeyPatch, other_key: str, is_kept: bool
) -> None:
    [broker] = StandingCluster.create(Path(".klamm"), ClusterPlan(1, 1)).layout.brokers
    monkeypatch.setattr(StandingCluster, "start", lambda *_, **__: None)
    monkeypatch.setattr(StandingCluster, "status", lambda _: _status())
    assert klamm("up", "--bucket").code == 0
    broker.data_folder.mkdir(parents=True)
    broker.config_path.touch()
    (broker.data_folder / "meta.properties").write_text("cluster.id=own\n", encoding="utf-8")
    objects = [Path(".klamm/bucket", key) for key in ("own/logs/history", ".incoming/draft", other_key)]
    for path in objects:
        path.parent.mkdir(parents=True)
        path.touch()

    done = klamm("clean", "--yes")
    assert (done.code, done.errors) == (0, "")
    assert ("other clusters use it: copy." in done.output) is is_kept
    assert [path.exists() for path in objects] == [is_kept] * 3
    assert not broker.folder.exists()


def test_up_adds_a_bucket_and_remembers_it_and_clean_deletes_it(klamm: Klamm, monkeypatch: pytest.MonkeyPatch) -> None:
    StandingCluster.create(Path(".klamm"), ClusterPlan(1, 1))
    monkeypatch.setattr(StandingCluster, "start", lambda *_, **__: None)
    monkeypatch.setattr(StandingCluster, "status", lambda _: _status())
    url = Path(".klamm/bucket").absolute().as_uri()
    for options in (["--bucket", "--brokers", "1"], [], ["--bucket"], ["--bucket", url]):
        assert url in klamm("up", *options).output
    layout = StandingCluster.load(Path(".klamm")).layout
    assert f"remote.log.storage.url={url}\n" in layout.config_text(layout.brokers[0])
    assert klamm("up", "--bucket", "s3://other").code == 2
    Path(".klamm/bucket/object").touch()
    assert klamm("clean", "--yes").code == 0 and not Path(".klamm").exists()


def test_up_does_not_keep_or_show_the_password_in_a_bucket_url(klamm: Klamm) -> None:
    done = klamm("up", "--bucket", "s3://id:hunter2@bucket")
    assert done.code == 2 and "hunter2" not in done.errors and not Path(".klamm").exists()


def test_clean_does_not_ask_about_a_cluster_that_is_running(klamm: Klamm, monkeypatch: pytest.MonkeyPatch) -> None:
    StandingCluster.create(Path(".klamm"), ClusterPlan(1, 1))
    monkeypatch.setattr(StandingCluster, "states", lambda _: {"broker-1": ProcessState.RUNNING})
    done = klamm("clean")
    assert (done.code, done.output) == (1, "")  # standard input would have ended the question
    assert "still running: broker-1" in done.errors


# --- the client's commands ---------------------------------------------------------------------------------------


@pytest.fixture
def asked(monkeypatch: pytest.MonkeyPatch) -> list[str | None]:
    """The bootstrap servers of each command that was run."""
    servers: list[str | None] = []

    def connect(bootstrap_servers: str | None) -> None:
        servers.append(bootstrap_servers)
        raise typer.Exit

    monkeypatch.setattr(terminal, "_connect", connect)
    return servers


def test_client_commands_find_the_cluster_of_this_folder(
    klamm: Klamm, asked: list[str | None], monkeypatch: pytest.MonkeyPatch
) -> None:
    klamm("topics", "list")
    cluster = StandingCluster.create(Path(".klamm"), ClusterPlan(2, 1, first_broker_port=19192))
    done = klamm("topics", "list")  # another cluster may have the ports by now
    assert (done.code, done.output) == (1, "") and "is not running; start it with `klamm up`" in done.errors
    states = {spec.name: ProcessState.DOWN for spec in cluster.layout.nodes} | {"broker-2": ProcessState.RUNNING}
    monkeypatch.setattr(StandingCluster, "states", lambda _: states)
    klamm("topics", "list")
    klamm("groups", "list")
    klamm("topics", "list", "--bootstrap-servers", "there:1")
    here = "127.0.0.1:19192,127.0.0.1:19193"
    assert asked == [DEFAULT_BOOTSTRAP_SERVERS, here, here, "there:1"]


ANY_CLUSTER = ["status", "topics list", "verify", "doctor", "console", "controller list"]


@pytest.mark.parametrize("command", ANY_CLUSTER)
def test_a_folder_without_a_cluster_means_the_default_address(
    klamm: Klamm, asked: list[str | None], command: str
) -> None:
    klamm(*command.split())
    assert asked == [DEFAULT_BOOTSTRAP_SERVERS]


@pytest.mark.parametrize("command", ANY_CLUSTER)
def test_no_other_cluster_stands_in_for_the_stopped_one_of_this_folder(
    klamm: Klamm, asked: list[str | None], command: str
) -> None:
    StandingCluster.create(Path(".klamm"), ClusterPlan(1, 1))
    done = klamm(*command.split())
    assert (done.code, asked) == (1, []) and "is not running" in done.errors


@pytest.mark.parametrize("command", [*ANY_CLUSTER, "logs", "schemas list"])
def test_no_other_cluster_stands_in_for_that_of_the_folder_variable(
    klamm: Klamm, asked: list[str | None], monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    monkeypatch.setenv("KLAMM_FOLDER", "elsewhere")
    done = klamm(*command.split())
    assert (done.code, asked) == (1, []) and "no cluster in elsewhere" in done.errors


@pytest.mark.parametrize("command", ANY_CLUSTER)
def test_an_address_wins_over_a_damaged_folder(klamm: Klamm, asked: list[str | None], command: str) -> None:
    Path(".klamm").mkdir()
    state_path(Path(".klamm")).write_text("{}", encoding="utf-8")
    done = klamm(*command.split(), "--bootstrap-servers", "there:1")
    assert (done.errors, asked) == ("", ["there:1"])


@pytest.mark.parametrize("command", ["status", "logs"])
def test_the_folder_option_wins_even_if_it_names_the_usual_folder(
    klamm: Klamm, asked: list[str | None], monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    monkeypatch.setenv("KLAMM_BOOTSTRAP_SERVERS", "there:1")
    done = klamm(command, "--folder", ".klamm")
    assert (done.code, asked) == (1, []) and "no cluster in .klamm" in done.errors
    assert klamm(command, "--folder", ".klamm", "--bootstrap-servers", "there:1").code == 2


@pytest.mark.parametrize("command", ["down", "clean --yes", "broker kill 1", "controller pause 1", "logs"])
def test_commands_for_processes_say_how_to_name_another_folder(
    klamm: Klamm, asked: list[str | None], command: str
) -> None:
    done = klamm(*command.split())
    assert not asked and "--folder" in done.output + done.errors


@pytest.mark.parametrize("command", ["status", "logs", "broker kill 1", "controller start 1", "recover"])
def test_the_advice_for_a_folder_without_a_cluster_names_that_folder(klamm: Klamm, command: str) -> None:
    done = klamm(*command.split(), "--folder", "other project")
    assert done.code == 1 and "`klamm up --folder 'other project'`" in done.errors


def test_the_advice_for_a_stopped_cluster_names_its_folder(klamm: Klamm) -> None:
    StandingCluster.create(Path("other"), ClusterPlan(1, 1))
    done = klamm("status", "--folder", "other")
    assert done.code == 1 and "`klamm up --folder other`" in done.errors


def test_commands_that_the_status_of_a_folder_suggests_reach_that_cluster(
    klamm: Klamm, monkeypatch: pytest.MonkeyPatch
) -> None:
    StandingCluster.create(Path("other"), ClusterPlan(1, 1, first_broker_port=19192))
    monkeypatch.setattr(StandingCluster, "status", Mock(side_effect=DeployError("run: klamm transactions abort shop")))
    done = klamm("status", "--folder", "other")
    assert "klamm transactions abort --bootstrap-servers 127.0.0.1:19192 shop" in done.errors


@pytest.mark.parametrize("state", ["running", "stopped", "damaged"])
def test_the_console_of_an_address_controls_the_nodes_of_this_folder_only_if_they_run_there(
    klamm: Klamm, monkeypatch: pytest.MonkeyPatch, state: str
) -> None:
    cluster = StandingCluster.create(Path(".klamm"), ClusterPlan(1, 1))
    if state == "running":
        monkeypatch.setattr(StandingCluster, "states", lambda _: {"broker-1": ProcessState.RUNNING})
    if state == "damaged":
        state_path(Path(".klamm")).write_text("{}", encoding="utf-8")
    serve = Mock()
    monkeypatch.setattr(terminal, "_connect", lambda servers: (Mock(), servers))
    monkeypatch.setattr("klamm.cli.console._serve", serve)
    assert klamm("console", "--bootstrap-servers", cluster.layout.bootstrap_servers).code == 0
    assert serve.call_args.args[3] == (cluster.layout.folder if state == "running" else None)


def test_client_commands_do_not_guess_where_the_cluster_of_this_folder_is(
    klamm: Klamm, asked: list[str | None]
) -> None:
    Path(".klamm").mkdir()
    state_path(Path(".klamm")).write_text("{}", encoding="utf-8")
    done = klamm("topics", "list")
    assert done.code == 1
    assert "cannot read" in done.errors
    klamm("topics", "list", "--bootstrap-servers", "there:1")
    assert asked == ["there:1"]


def test_help_of_client_commands_says_where_they_look(klamm: Klamm) -> None:
    Path(".klamm").mkdir()
    state_path(Path(".klamm")).write_text("{}", encoding="utf-8")
    done = klamm("topics", "list", "--help")
    assert done.code == 0
    assert "the cluster in .klamm" in " ".join(done.output.split())


# --- status ------------------------------------------------------------------------------------------------------


def _status(process: str = "running", offline: tuple[int, ...] = ()) -> ClusterStatus:
    controller = NodeStatus(
        "controller-1", "controller", 1, 11, "127.0.0.1:9292", "/c", "/c/log.txt", "running", 0, True, True
    )
    broker = NodeStatus("broker-1", "broker", 1, 12, "127.0.0.1:9192", "/b", "/b/log.txt", process, fenced=False)
    topics = (TopicStatus("orders", 3, (), offline),)
    return ClusterStatus("c", "127.0.0.1:9192", 1, "controller-1", (controller, broker), topics)


@pytest.mark.parametrize(
    ("status", "code", "errors"),
    [
        (_status(), 0, ""),
        (_status(process="paused"), 1, "klamm: the cluster is not healthy: [warning] broker-1 is paused\n"),
        (
            _status(offline=(2,)),
            1,
            "klamm: the cluster is not healthy: [critical] 1 of 1 topics have partitions without a leader\n",
        ),
        (
            _status(process="paused", offline=(2,)),
            1,
            "klamm: the cluster is not healthy:\n"
            "  [warning] broker-1 is paused\n"
            "  [critical] 1 of 1 topics have partitions without a leader\n",
        ),
    ],
)
@pytest.mark.parametrize("options", [[], ["--json"]])
def test_status_tells_scripts_whether_the_cluster_is_healthy(
    klamm: Klamm,
    monkeypatch: pytest.MonkeyPatch,
    options: list[str],
    status: ClusterStatus,
    code: int,
    errors: str,
) -> None:
    StandingCluster.create(Path(".klamm"), ClusterPlan(1, 1))
    monkeypatch.setattr(StandingCluster, "status", lambda _: status)
    done = klamm("status", *options)
    assert (done.code, done.errors) == (code, errors)
    if options:
        assert json.loads(done.output)["healthy"] is (code == 0)
    else:
        assert done.output.endswith("\nThe cluster is healthy.\n") is (code == 0)


@pytest.mark.parametrize(("severity", "code"), [(Severity.INFO, 0), (Severity.WARNING, 1), (Severity.CRITICAL, 1)])
def test_a_strict_status_fails_for_notes_that_need_a_person(
    klamm: Klamm, monkeypatch: pytest.MonkeyPatch, severity: Severity, code: int
) -> None:
    notice = Problem("set_aside", "Look at this.", broker_id=1, severity=severity)
    status = replace(_status(), reported=ProblemList(notices=(notice,)))
    StandingCluster.create(Path(".klamm"), ClusterPlan(1, 1))
    monkeypatch.setattr(StandingCluster, "status", lambda _: status)
    lenient = klamm("status")
    assert (lenient.code, f"[{severity}]" in lenient.output) == (0, bool(code))
    strict = klamm("status", "--strict", "--json")
    assert (strict.code, json.loads(strict.output)["severity"]) == (code, severity)
    assert (notice.message in strict.errors) is bool(code)


def test_a_status_that_times_out_does_not_suggest_itself(klamm: Klamm, monkeypatch: pytest.MonkeyPatch) -> None:
    StandingCluster.create(Path(".klamm"), ClusterPlan(1, 1))
    monkeypatch.setattr(StandingCluster, "status", Mock(side_effect=KafkaTimeoutError("no answer in time")))
    done = klamm("status")
    assert (done.code, done.errors) == (1, "klamm: no answer in time\n")


def test_status_of_any_cluster(klamm: Klamm) -> None:
    async def start() -> FakeCluster:
        cluster = await FakeCluster().start()
        cluster.create_topic("orders", 2)
        return cluster

    cluster = loop_thread().run(start())
    try:
        servers = ("--bootstrap-server", cluster.bootstrap_servers.split(",")[0])
        well = klamm("status", *servers)
        assert (well.code, well.errors) == (0, "")
        assert all(f"broker-{broker.broker_id}" in well.output for broker in cluster.brokers)
        cluster.move_leader("orders", 1, None)
        loop_thread().run(cluster.brokers[2].stop())
        ill = klamm("status", "--json", *servers)
        assert ill.code == 1
        problems = ["broker-2 is unreachable", "1 of 1 topics have partitions without a leader"]
        assert (json.loads(ill.output)["healthy"], json.loads(ill.output)["problems"]) == (False, problems)
        waited = klamm("status", "--wait", "--timeout", "2", *servers)
        assert (waited.code, waited.errors.splitlines()[0]) == (1, f"Waiting: {', '.join(problems)}")
        loop_thread().run(cluster.brokers[2].start())
        cluster.move_leader("orders", 1, 1)
        assert klamm("status", "--wait", *servers).code == 0
    finally:
        loop_thread().run(cluster.stop())
    gone = klamm("status", *servers)
    assert gone.code == 1
    assert gone.errors.startswith(f"klamm: no broker responds at {servers[1]}")


@pytest.mark.parametrize("state", [ProcessState.DOWN, ProcessState.RUNNING])
def test_status_of_a_named_cluster_ignores_the_cluster_of_this_folder(
    klamm: Klamm, monkeypatch: pytest.MonkeyPatch, state: ProcessState
) -> None:
    here = StandingCluster.create(
        Path(".klamm"), ClusterPlan(1, 1, first_broker_port=19192, registry_port=free_range(1))
    )
    monkeypatch.setattr(StandingCluster, "states", lambda _: {spec.name: state for spec in here.layout.nodes})
    named = loop_thread().run(FakeCluster().start())
    try:
        done = klamm("status", "--bootstrap-servers", named.bootstrap_servers)
    finally:
        loop_thread().run(named.stop())
    assert (done.code, done.errors) == (0, "")
    assert all(address in done.output for address in named.bootstrap_servers.split(","))


# --- words and names ---------------------------------------------------------------------------------------------


def test_a_password_that_is_not_utf_8_is_refused_without_showing_it(klamm: Klamm, tmp_path: Path) -> None:
    (tmp_path / "password").write_text("hidden", encoding="utf-16")
    done = klamm("users", "set", "ann", "--password-file", "password", "--bootstrap-servers", "127.0.0.1:1")
    assert done.code == 2 and "password is not text in UTF-8" in done.errors and "0xff" not in done.errors


@pytest.mark.parametrize(
    ("command", "value"),
    [
        ("topics create orders --partitions", "'abc'"),
        ("consume orders --max-messages", "'1.5'"),
        ("status --timeout", "'soon'"),
        ("status --timeout", "-1"),
        ("up --brokers", "500"),
        ("registry --log-level", "'loud'"),
    ],
)
def test_an_invalid_value_is_shown_without_the_words_of_pydantic(klamm: Klamm, command: str, value: str) -> None:
    done = klamm(*command.split(), value.strip("'"))
    assert done.code == 2 and value in done.errors and command.split()[-1] in done.errors
    assert "Input should" not in done.errors and "Value error" not in done.errors


def test_a_port_that_does_not_speak_grpc_is_explained_once(klamm: Klamm) -> None:
    class Refusal(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            self.request.recv(4096)
            self.request.sendall(b"HTTP/1.1 400 Bad Request\r\n\r\n")
            self.request.shutdown(socket.SHUT_WR)
            with suppress(ConnectionError):  # closing with unread bytes would reset the connection
                while self.request.recv(4096):
                    pass

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Refusal) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        address = f"127.0.0.1:{server.server_address[1]}"
        try:
            done = klamm("topics", "list", "--bootstrap-servers", address)
        finally:
            server.shutdown()
    assert done.code == 1 and "not a port for Klamm's clients" in done.errors
    assert done.errors.replace(address, "").count("9192") == 1


def test_a_number_too_large_for_a_request_is_a_usage_error(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises((typer.Exit, SystemExit)), client_errors():
        ProducerHeartbeat(producer_id=10**30)
    assert "is too large" in capsys.readouterr().err


def test_version_and_help(klamm: Klamm) -> None:
    assert klamm("--version") == Done(0, f"{VERSION_LINE}\n", "")
    assert klamm("-h") == klamm("--help")
    assert klamm("broker", "kill", "-h").code == 0


@pytest.mark.parametrize("group", ["", "topics", "partitions", "groups", "broker", "controller", "demo"])
def test_help_fits_80_columns_without_being_truncated(
    klamm: Klamm, monkeypatch: pytest.MonkeyPatch, group: str
) -> None:
    monkeypatch.setenv("COLUMNS", "80")
    shown = klamm(*group.split(), "--help").output
    assert max(map(len, shown.splitlines())) <= 80
    assert "..." not in shown.partition("Options:")[2]


@pytest.mark.parametrize("name", ["2", "broker-2", "Broker-2", "node-2"])
def test_a_node_has_a_number_and_a_name(klamm: Klamm, monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    killed: list[str] = []
    monkeypatch.setattr(ClusterProcesses, "kill", lambda _, spec: killed.append(spec.name))
    StandingCluster.create(Path(".klamm"), ClusterPlan(3, 1))
    done = klamm("broker", "kill", name)
    assert (done.code, killed) == (0, ["broker-2"])
    assert "klamm broker start 2\n" in done.output
    assert klamm("brokers", "kill", name).code == 0


@pytest.mark.parametrize("name", ["controller-2", "x", "-1", ""])
def test_invalid_broker_names_are_refused(klamm: Klamm, name: str) -> None:
    refused = klamm("broker", "kill", "--", name)
    assert refused.code == 2
    assert "must be a broker, such as 2 or broker-2" in refused.errors


def test_a_console_whose_port_is_in_use() -> None:
    with socket.create_server(("127.0.0.1", 0)) as other:
        port = other.getsockname()[1]
        with pytest.raises(DeployError, match=f"port {port} is in use.* --port"):
            listen("127.0.0.1", port)


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_completion(klamm: Klamm, monkeypatch: pytest.MonkeyPatch, shell: str) -> None:
    monkeypatch.setenv("_KLAMM_COMPLETE", f"complete_{shell}")
    monkeypatch.setenv("COMP_WORDS", "klamm topics de")
    monkeypatch.setenv("COMP_CWORD", "2")
    monkeypatch.setenv("_TYPER_COMPLETE_ARGS", "klamm topics de")
    monkeypatch.setenv("_TYPER_COMPLETE_FISH_ACTION", "get-args")
    done = klamm()
    assert done.code == 0
    assert "describe" in done.output and "delete" in done.output and "create" not in done.output


# --- a damaged controller ----------------------------------------------------------------------------------------


def test_the_recommended_command_readmits_a_damaged_controller(klamm: Klamm) -> None:
    """Runs the command that the controller's own error message recommends."""
    cluster = StandingCluster.create(Path(".klamm"), ClusterPlan(1, 1))
    data = cluster.layout.controllers[0].data_folder
    assert format_command(["new", "--data-folder", str(data), "--quorum-id", cluster.layout.quorum_id]) == 0
    assert "`klamm controller readmit N --set-aside` and then `klamm controller start N`" in WAY_OUT
    done = klamm("controller", "readmit", "1", "--set-aside")
    assert done.code == 0, done.errors
    assert len(list(data.glob("set-aside-*"))) == 1


def test_reset_refuses_a_cluster_that_is_not_for_tests(klamm: Klamm) -> None:
    StandingCluster.create(Path(".klamm"), ClusterPlan(1, 1))
    done = klamm("reset")
    assert done.code == 1 and "without --testing" in done.errors


def test_run_starts_no_cluster_for_a_missing_program_or_a_port_in_use(klamm: Klamm, taken_port: int) -> None:
    assert klamm("run", "--", "no-such-program").code == 127
    done = klamm("run", "--kafka-port", str(taken_port), "--", "true")
    assert done.code == 1 and "is in use" in done.errors


@pytest.mark.parametrize(("combined", "controller"), [(False, "controller-1"), (True, "controller-0")])
def test_a_cluster_remembers_its_first_broker_id(tmp_path: Path, combined: bool, controller: str) -> None:
    StandingCluster.create(tmp_path, ClusterPlan(2, 1, combined=combined, first_broker_id=0))
    assert [node.name for node in StandingCluster.load(tmp_path).layout.nodes] == [controller, "broker-0", "broker-1"]
