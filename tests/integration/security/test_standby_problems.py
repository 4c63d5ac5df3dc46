"""The problems of a standby controller reach the status, although only nodes may ask a secured controller."""

import pytest
from harness.waiting import wait_for
from klamm.client import Admin
from klamm.client.structs import ProblemList
from klamm.deploy.local import LocalCluster
from klamm.deploy.machine.layout import ClusterLayout


def test_a_standby_that_ignores_the_acls_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    config_text = ClusterLayout.config_text
    with (
        LocalCluster(1, 3, combined=False, secure=True, spare=False) as cluster,
        Admin(**cluster.client_settings("klamm", "admin")) as admin,
    ):
        active = cluster.active_controller()
        standby = next(spec for spec in cluster.layout.controllers if spec.name != active)
        cluster.stop_node(standby.name)
        monkeypatch.setattr(
            ClusterLayout, "config_text", lambda *given: f"{config_text(*given)}authorizer.class.name=none\n"
        )
        cluster.start_node(standby.name)

        def reporters(problems: ProblemList) -> list[int | None]:
            return [notice.controller_id for notice in problems.notices if notice.kind == "security_differs"]

        wait_for(lambda: reporters(admin.describe_cluster().problems) == [standby.node_id])
        assert reporters(cluster.describe().reported) == [standby.node_id]
        assert cluster.active_controller() == active
