"""Clients carry on while links are cut, and every acknowledged record stays in its place."""

from __future__ import annotations

from pathlib import Path

from harness.network.clients import CONFLUENT, SDK
from harness.network.cluster import Cluster
from harness.network.lab import NODES, Lab
from harness.network.traffic import Traffic


def test_clients_carry_on_while_the_active_controllers_machine_is_cut_off_from_the_nodes(tmp_path: Path) -> None:
    with (
        Lab() as lab,
        Cluster(lab, tmp_path, secure=True) as cluster,
        Traffic(cluster, SDK) as sdk,
        Traffic(cluster, CONFLUENT) as confluent,
    ):
        with lab.cut(cluster.active_controller(), NODES):
            sdk.wait_for_progress()
            confluent.wait_for_progress()
        cluster.wait_until_in_sync()
        sdk.check()
        confluent.check()
        status = cluster.klamm("status")
        assert status.returncode == 0, status.stdout
