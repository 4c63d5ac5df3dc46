"""The cluster's status as `klamm status` prints it, and as programs read it."""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path

import klamm
import pytest
from klamm.deploy.machine.cluster_status import ClusterStatus, NodeStatus, TopicStatus
from klamm.deploy.terminal import output
from klamm.deploy.terminal.tables import print_nodes, print_status


def _controller(**changes: object) -> NodeStatus:
    fields: dict[str, object] = {
        "node": "controller-1",
        "role": "controller",
        "node_id": 1,
        "pid": 11,
        "address": "127.0.0.1:9292",
        "data_folder": "/d/c",
        "log": "/d/log.txt",
        "process": "running",
        "lag": 0,
        "is_leader": True,
        "voter": True,
    }
    return NodeStatus(**{**fields, **changes})  # type: ignore[arg-type]


def _broker(**changes: object) -> NodeStatus:
    fields: dict[str, object] = {
        "node": "broker-1",
        "role": "broker",
        "node_id": 1,
        "pid": 12,
        "address": "127.0.0.1:9192",
        "data_folder": "/d/b",
        "log": "/d/log.txt",
        "process": "running",
        "fenced": False,
        "broker_epoch": 5,
        "kafka_address": "127.0.0.1:9092",
    }
    return NodeStatus(**{**fields, **changes})  # type: ignore[arg-type]


def _status(*nodes: NodeStatus, **changes: object) -> ClusterStatus:
    fields: dict[str, object] = {
        "cluster_id": "c",
        "bootstrap_servers": "127.0.0.1:9192",
        "controller_epoch": 3,
        "active_controller": "controller-1",
        "nodes": nodes or (_controller(), _broker()),
        "topics": (TopicStatus("t", 3, (), ()),),
    }
    return ClusterStatus(**{**fields, **changes})  # type: ignore[arg-type]


def test_healthy() -> None:
    assert _status().healthy
    assert _status().to_json()["healthy"] is True


@pytest.mark.parametrize(
    "status",
    [
        _status(_controller(process="down", pid=None), _broker()),
        _status(_controller(), _broker(process="paused")),
        _status(_controller(), _broker(fenced=True)),
        _status(_controller(), _broker(fenced=None)),
        _status(_controller(), _broker(disk="full")),
        _status(_controller(voter=False), _broker()),
        _status(_controller(voter=None), _broker()),
        _status(active_controller=None),
        _status(topics=None),
        _status(topics=(TopicStatus("t", 3, (1,), ()),)),
        _status(topics=(TopicStatus("t", 3, (), (2,)),)),
    ],
)
def test_not_healthy(status: ClusterStatus) -> None:
    assert not status.healthy


def test_the_page_for_operators_explains_each_problem_of_a_cluster_on_several_machines() -> None:
    page = (Path(klamm.__file__).parent / "docs" / "operations.md").read_text(encoding="utf-8")
    section = page.partition("## When something is wrong")[2].partition("\n## ")[0]
    rows = [
        re.escape(row).replace(r"\.\.\.", ".+") for row in re.findall(r"^\| (?!`|-)(.+?) \| ", section, re.MULTILINE)
    ]
    found = _status(
        _controller(process="unreachable"),
        _controller(voter=False, data_folder=None),
        _broker(fenced=True, disk="full"),
        _broker(process="shutting down"),
        active_controller=None,
        topics=(TopicStatus("t", 3, (1,), (2,)),),
    ).problems
    assert len(found) == 8
    for problem in [*found, *_status(topics=None).problems]:
        assert any(re.match(row, problem) for row in rows), problem


def test_the_command_that_readmits_a_controller_is_the_one_for_this_cluster() -> None:
    assert "`klamm controller readmit`" in _status(_controller(voter=False)).problems[0]
    elsewhere = _status(_controller(voter=False, data_folder=None)).problems[0]
    assert "`python -m klamm.controller.format --help`" in elsewhere


def test_state_in_words() -> None:
    assert [_controller().state, _controller(is_leader=False).state] == ["running, leader", "running"]
    assert [_broker().state, _broker(fenced=True).state, _broker(process="down").state] == [
        "running",
        "running, fenced",
        "down",
    ]
    assert _broker(in_maintenance=True).state == "running, in maintenance"


def test_a_disk_that_fills_up_is_named(capsys: pytest.CaptureFixture[str]) -> None:
    nearly, full = _broker(disk="nearly full"), _broker(node="broker-2", disk="full")
    assert _status(_controller(), nearly).healthy
    assert _status(_controller(), full).problems == ["the disk of broker-2 is full, so that clients cannot write"]
    assert [nearly.state, full.state, _broker(disk="ok").state] == [
        "running, disk nearly full",
        "running, disk full",
        "running",
    ]
    print_status(_status(_controller(), nearly, full))
    shown = capsys.readouterr().out
    assert "disk nearly full" in shown and "disk full" in shown


def test_tables_name_everything(capsys: pytest.CaptureFixture[str]) -> None:
    status = _status(topics=(TopicStatus("orders", 20, tuple(range(12)), (3,)),))
    print_nodes(status)
    print_status(status)
    shown = capsys.readouterr().out
    for word in (
        "controller-1",
        "running, leader",
        "127.0.0.1:9192",
        "127.0.0.1:9092",
        "term 3",
        "orders",
    ):
        assert word in shown
    assert "12 (0, 1, 2, 3, 4, 5, 6, 7, 8, 9, ...)" in shown
    assert "1 (3)" in shown


HOST = "broker-1.kafka-headless.production.svc.cluster.example.com"


@pytest.mark.parametrize("print_it", [print_nodes, print_status])
def test_tables_fit_80_columns(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, print_it: Callable[[ClusterStatus], None]
) -> None:
    monkeypatch.setattr(output, "terminal_width", lambda: 80)
    usual = _status(_controller(pid=1234567), _broker(pid=1234567, fenced=True))
    print_it(usual)
    shown = capsys.readouterr().out
    assert max(map(len, shown.splitlines())) <= 80
    assert any("broker-1" in line and "127.0.0.1:9192" in line and "fenced" in line for line in shown.splitlines())
    long = {"address": f"{HOST}:9192", "kafka_address": f"kafka.{HOST}:9092"}
    topic = "payments.settlement.europe.invoices-by-customer-and-month.v2"
    topics = (TopicStatus(topic, 20, tuple(range(12)), ()),)
    print_it(_status(_controller(address=f"controller.{HOST}:9292"), _broker(**long), topics=topics))
    shown = capsys.readouterr().out
    for name in (
        f" {HOST}:9192",
        f"kafka.{HOST}:9092",
        f"controller.{HOST}:9292",
        *([topic] * (print_it is print_status)),
    ):
        assert name in shown
    assert max(map(len, shown.splitlines())) <= 80
    assert "…" not in shown


def test_many_healthy_topics_are_only_counted(capsys: pytest.CaptureFixture[str]) -> None:
    healthy = [TopicStatus(f"healthy-{number}", 3, (), ()) for number in range(30)]
    print_status(_status(topics=(*healthy, TopicStatus("ill", 3, (1,), ()))))
    shown = capsys.readouterr().out
    assert "ill " in shown and "healthy-1" not in shown
    assert "30 topics have a leader" in shown


def test_no_broker_answers(capsys: pytest.CaptureFixture[str]) -> None:
    print_status(_status(topics=None, controller_epoch=None))
    assert "no broker responds" in capsys.readouterr().out
