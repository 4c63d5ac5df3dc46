"""The work of `klamm recover`, with real folders and no running node."""

import io
from pathlib import Path
from typing import Any
from uuid import uuid4

import pytest
from klamm.broker.log.folder.meta_properties import MetaProperties, write_meta_properties
from klamm.broker.log.formats.text_files import write_topic_id
from klamm.cluster.records import cluster_record
from klamm.controller.decisions.state import SNAPSHOT_FORMAT, ControllerState
from klamm.controller.recovery.plan import RecoveryError
from klamm.deploy.node import recover
from klamm.deploy.node.survey import encode_report, load_roles, read_report
from klamm.node.process.file_system import RealFileSystem
from klamm.node.process.system_clock import SystemClock
from klamm.proto.identifiers import BrokerId
from klamm.proto.metadata_pb2 import ControllerSnapshot
from klamm.proto.recovery_pb2 import Survey
from klamm.proto.restores import id_floor

TOPIC_ID = uuid4()


def _recover(node: Path, **options: Any) -> int:
    return recover.run_recovery(recover.RecoverOptions(config_files=[node], **options))


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The file of a combined node with one worker. Each of its brokers has a log, and its controller has nothing."""

    async def nobody(*_: object) -> None:
        return None

    monkeypatch.setattr(recover, "ask", nobody)
    file = tmp_path / "node.properties"
    file.write_text(
        "node.id=1\nnum.workers=2\ncontroller.quorum.id=q\ncontroller.quorum.voters=1@localhost:9292\n"
        "listeners=CONTROLLER://localhost:9292,GRPC://localhost:9192\n"
        f"log.dirs={tmp_path / 'data'}\nmetadata.log.dir={tmp_path / 'metadata'}\n"
    )
    broker, _ = load_roles(file)
    assert broker is not None
    for number, config in enumerate((broker, broker.of_worker(broker.worker_ids[0]))):
        log = config.log_dirs[0] / f"orders-{number}"
        log.mkdir(parents=True)
        write_topic_id(RealFileSystem(), str(log), TOPIC_ID)
        (log / "leader-epoch-checkpoint").write_text("0\n1\n50000 0\n")
        (log / "00000000000000000000.log").write_bytes(b"damaged" * 20)
        properties = MetaProperties(BrokerId(config.node_id), uuid4(), "c" * 22)
        write_meta_properties(RealFileSystem(), str(config.log_dirs[0]), properties.encode().encode())
    return file


@pytest.mark.parametrize(("dry_run", "answer", "code"), [(True, "", 0), (False, "n\n", 1), (False, "", 1)])
def test_nothing_changes_before_the_plan_is_confirmed(
    node: Path,
    dry_run: bool,
    answer: str,
    code: int,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO(answer))
    monkeypatch.setattr(SystemClock, "wall_ms", lambda _: 0)  # so that the logs decide on the epochs
    before = sorted(node.parent.rglob("*"))
    assert _recover(node, dry_run=dry_run) == code
    plan = capsys.readouterr().out
    assert "topics: 1, partitions: 2" in plan and "Leader epochs go on from 60001" in plan
    assert sorted(node.parent.rglob("*")) == before


def test_the_numbers_follow_the_clock(
    node: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    now_ms = 1_800_000_000_000
    monkeypatch.setattr(SystemClock, "wall_ms", lambda _: now_ms)
    assert _recover(node, dry_run=True) == 0
    assert f"Leader epochs go on from {id_floor(now_ms) + 1}" in capsys.readouterr().out


def test_a_second_recovery_starts_from_the_first(node: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert [_recover(node, is_confirmed=True) for _ in range(2)] == [0, 0]
    assert "The metadata come from the folder of controller 1" in capsys.readouterr().out


def test_other_controllers_must_be_formatted_before_they_start(node: Path, capsys: pytest.CaptureFixture[str]) -> None:
    node.write_text(node.read_text().replace("1@localhost:9292", "1@localhost:9292,2@localhost:2,3@localhost:3"))
    assert _recover(node, is_confirmed=True) == 0
    said = capsys.readouterr().out
    assert said.index("join --set-aside") < said.index("start the nodes") < said.index("controller add")


def test_a_missing_report_is_named(node: Path, capsys: pytest.CaptureFixture[str]) -> None:
    missing = node.with_name("missing")
    assert _recover(node, reports=[missing]) == 1
    assert capsys.readouterr().err == f"klamm recover: {missing}: No such file or directory\n"


def test_reports_are_private_can_be_joined_and_are_checked(node: Path) -> None:
    report = node.with_name("report")
    assert _recover(node, save_report=str(report)) == 0
    assert report.stat().st_mode & 0o077 == 0
    text = report.read_text()
    report.write_text(f"a line of the container\n{text}{text}")
    assert len(read_report(report).brokers) == 4
    for damaged in ("", text[:100], text[:60] + text[60:].swapcase()):
        report.write_text(damaged)
        with pytest.raises(RecoveryError, match="no report, or is damaged"):
            read_report(report)


def test_all_log_directories_are_read_and_a_missing_one_is_named(
    node: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    first, second, of_broker = node.parent / "data", node.parent / "second", uuid4()
    node.write_text(node.read_text().replace("log.dirs=", f"log.dirs={second},"))
    second.mkdir()
    (first / "orders-0").rename(second / "orders-0")
    properties = MetaProperties(BrokerId(1), uuid4(), "c" * 22, False, of_broker, ((uuid4(), "/gone"),))
    write_meta_properties(RealFileSystem(), str(second), properties.encode().encode())
    assert _recover(node, save_report=str(node.parent / "report")) == 0
    assert "the log directory /gone of broker 1 is missing" in capsys.readouterr().err
    found = read_report(node.parent / "report").brokers[0]
    assert (found.log_dir_id, found.lacks_log_dir, len(found.logs)) == (of_broker.bytes, True, 1)


def test_a_report_lacks_the_signing_secret(tmp_path: Path) -> None:
    secret = b"s" * 32
    record = cluster_record("c" * 22, secret=secret)
    snapshot = ControllerSnapshot(format=SNAPSHOT_FORMAT, end_offset=1, records=[record])
    survey = Survey()
    survey.brokers.add().copy.records.append(record)
    survey.brokers.add()
    survey.controllers.add(state=snapshot.SerializeToString())
    survey.controllers.add()
    path = tmp_path / "report"
    path.write_text(encode_report(survey))

    report = read_report(path)
    assert secret not in report.SerializeToString()
    assert ControllerState.restore(report.controllers[0].state).image.cluster_id == "c" * 22
    assert not report.brokers[1].HasField("copy")
    assert not report.controllers[1].state


def test_a_report_on_standard_output_comes_with_a_warning(node: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert _recover(node, save_report="-") == 0
    assert "private" in capsys.readouterr().err
