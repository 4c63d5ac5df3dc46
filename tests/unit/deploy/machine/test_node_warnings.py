"""What the nodes of a cluster have warned of, for the report of a failed test."""

from pathlib import Path

import pytest
from klamm.deploy.local import LocalCluster
from klamm.deploy.machine.layout import NodeSpec, lay_out
from klamm.deploy.machine.node_warnings import LINES_MAX, log_sizes, warnings_since


@pytest.fixture
def nodes(tmp_path: Path) -> tuple[NodeSpec, ...]:
    layout = lay_out(tmp_path, host="127.0.0.1", controller_ports=[1], broker_ports=[2], kafka_ports=[3], quorum_id="q")
    for node in layout.nodes:
        node.folder.mkdir(parents=True)
    return layout.nodes


def log(node: NodeSpec, second: int, text: str) -> None:
    with node.log_path.open("a") as file:
        file.write(f"2026-01-01 00:00:{second:02d},000 {text}\n")


def test_only_warnings_since_the_given_moment_in_the_order_of_their_times(nodes: tuple[NodeSpec, ...]) -> None:
    controller, broker = nodes
    log(controller, 1, "ERROR node=controller-1 before")
    sizes = log_sizes(nodes)
    log(broker, 4, "WARNING node=broker-1 third")
    log(controller, 2, "ERROR node=controller-1 first")
    log(controller, 3, "CRITICAL node=controller-1 second\nTraceback (most recent call last):")
    log(controller, 3, "INFO node=controller-1 a WARNING in the middle does not count")
    assert [line.split()[-1] for line in warnings_since(nodes, sizes)] == ["first", "second", "third"]


def test_the_last_ones_are_kept(nodes: tuple[NodeSpec, ...]) -> None:
    for number in range(LINES_MAX + 5):
        log(nodes[1], number, f"WARNING node=broker-1 number {number}")
    lines = warnings_since(nodes, {})
    assert lines[0] == "(5 earlier lines are left out)"
    assert lines[-1].endswith(f"number {LINES_MAX + 4}")
    assert len(lines) == LINES_MAX + 1


def test_an_error_in_the_with_block_carries_the_warnings(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(LocalCluster, "start", lambda self: self)
    monkeypatch.setattr(LocalCluster, "stop", lambda self: None)
    with pytest.raises(AssertionError) as failed, LocalCluster(1, 1, data_folder=tmp_path) as cluster:
        broker = cluster.layout.node("broker-1")
        broker.folder.mkdir(parents=True)
        log(broker, 1, "WARNING node=broker-1 disk_is_slow")
        raise AssertionError
    (note,) = failed.value.__notes__
    assert note.endswith("disk_is_slow")
