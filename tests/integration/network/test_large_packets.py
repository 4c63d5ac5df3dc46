"""A path that loses only large packets, as after a wrong MTU."""

from pathlib import Path

import pytest
from harness.network.cluster import Cluster
from harness.network.lab import NODES, Lab
from harness.network.traffic import Traffic


@pytest.mark.rules("38")
def test_writes_go_on_without_a_leader_that_loses_large_packets(tmp_path: Path) -> None:
    with Lab() as lab, Cluster(lab, tmp_path) as cluster, Traffic(cluster, size=2_000) as traffic:
        victim = cluster.active_controller() % 3 + 1
        with lab.impair(victim, NODES, largest=1_400):
            traffic.wait_for_progress()
        cluster.wait_until_in_sync()
        traffic.check()
