"""The status names a broken link, although TLS keeps the command from asking the controllers itself."""

from __future__ import annotations

from pathlib import Path

from harness.network.cluster import CONTROLLER_PORT, Cluster
from harness.network.lab import Lab
from harness.waiting import wait_for
from klamm.client import Admin


def test_a_broken_link_between_controllers_is_named_until_it_works_again(tmp_path: Path) -> None:
    with Lab() as lab, Cluster(lab, tmp_path, secure=True) as cluster, Admin(**cluster.sdk_settings()) as admin:
        active = cluster.active_controller()
        standby = next(host for host in cluster.controllers if host != active)

        def sources_of_broken_links() -> set[tuple[int | None, int | None]]:
            faults = admin.describe_cluster().problems.faults
            return {(fault.broker_id, fault.controller_id) for fault in faults if fault.kind == "link_broken"}

        with lab.cut(active, standby, one_way=True, port=CONTROLLER_PORT):
            wait_for(lambda: sources_of_broken_links() == {(active, None), (None, active)})
            status = cluster.klamm("status")
        assert status.returncode == 1
        assert f"controller-{standby} at {lab.name(standby)}:{CONTROLLER_PORT}" in status.stdout
        assert "unreachable" not in status.stdout
        assert cluster.klamm("status", "--wait").returncode == 0
