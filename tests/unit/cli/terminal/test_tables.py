"""The status of a cluster as `klamm status` prints it."""

from collections.abc import Callable

import pytest
from harness.statuses import broker_status, controller_status, status_with
from klamm.cli.terminal import output
from klamm.cli.terminal.tables import print_nodes, print_status
from klamm.operations.status.cluster_status import ClusterStatus, TopicStatus


def test_a_disk_that_fills_up_is_named(capsys: pytest.CaptureFixture[str]) -> None:
    nearly, full = broker_status(disk="nearly full"), broker_status(node="broker-2", disk="full")
    print_status(status_with(controller_status(), nearly, full))
    shown = capsys.readouterr().out
    assert "disk nearly full" in shown and "disk full" in shown


def test_tables_name_everything(capsys: pytest.CaptureFixture[str]) -> None:
    status = status_with(topics=(TopicStatus("orders", 20, tuple(range(12)), (3,)),))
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
    assert "12 (partitions 0, 1, 2, 3, 4, 5, 6, 7, 8, 9, ...)" in shown
    assert "1 (partition 3)" in shown


HOST = "broker-1.kafka-headless.production.svc.cluster.example.com"


@pytest.mark.parametrize("print_it", [print_nodes, print_status])
def test_tables_fit_80_columns(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, print_it: Callable[[ClusterStatus], None]
) -> None:
    monkeypatch.setattr(output, "terminal_width", lambda: 80)
    usual = status_with(controller_status(pid=1234567), broker_status(pid=1234567, fenced=True))
    print_it(usual)
    shown = capsys.readouterr().out
    assert max(map(len, shown.splitlines())) <= 80
    assert any("broker-1" in line and "127.0.0.1:9192" in line and "fenced" in line for line in shown.splitlines())
    long = {"address": f"{HOST}:9192", "kafka_address": f"kafka.{HOST}:9092"}
    topic = "payments.settlement.europe.invoices-by-customer-and-month.v2"
    topics = (TopicStatus(topic, 20, tuple(range(12)), ()),)
    print_it(status_with(controller_status(address=f"controller.{HOST}:9292"), broker_status(**long), topics=topics))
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
    print_status(status_with(topics=(*healthy, TopicStatus("ill", 3, (1,), ()))))
    shown = capsys.readouterr().out
    assert "ill " in shown and "healthy-1" not in shown
    assert "30 topics have a leader" in shown


def test_no_broker_responds(capsys: pytest.CaptureFixture[str]) -> None:
    print_status(status_with(topics=None, controller_epoch=None))
    assert "no broker responds" in capsys.readouterr().out
