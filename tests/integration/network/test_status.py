"""The status names a broken link, although TLS keeps the command from asking the controllers itself."""

import asyncio
from pathlib import Path

from harness.console_browser import browser
from harness.network.cluster import CONTROLLER_PORT, Cluster
from harness.network.lab import Lab
from harness.waiting import wait_for
from klamm.client import Admin
from klamm.console.visitors import Visitors


async def brokers_page(cluster: Cluster) -> str:
    visitors = Visitors(cluster.sdk_settings(), None, with_login=False)
    try:
        async with browser(visitors) as client:
            await client.get(f"/?token={visitors.token}")
            return (await client.get("/brokers")).text
    finally:
        await visitors.close()


def test_a_broken_link_between_controllers_is_named_until_it_works_again(tmp_path: Path) -> None:
    with Lab() as lab, Cluster(lab, tmp_path, secure=True) as cluster, Admin(**cluster.sdk_settings()) as admin:
        active = cluster.active_controller()
        standby = next(host for host in cluster.controllers if host != active)

        def sources_of_broken_links() -> set[tuple[int | None, int | None]]:
            faults = admin.describe_cluster().problems.faults
            return {(fault.broker_id, fault.controller_id) for fault in faults if fault.kind == "link_broken"}

        with lab.break_links(active, standby, one_way=True, port=CONTROLLER_PORT):
            wait_for(lambda: sources_of_broken_links() == {(active, None), (None, active)})
            status = cluster.klamm("status")
            wait_for(lambda: f"cannot reach controller-{standby}" in asyncio.run(brokers_page(cluster)))
        assert status.returncode == 1
        assert f"controller-{standby} at {lab.name(standby)}:{CONTROLLER_PORT}" in status.stdout
        assert "unreachable" not in status.stdout
        assert cluster.klamm("status", "--wait").returncode == 0


def test_the_status_waits_for_the_replicas_of_topics_that_its_user_may_not_see(tmp_path: Path) -> None:
    """Otherwise, a rolling restart would stop the next node while this one still catches up."""
    settings = {
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "allow.everyone.if.no.acl.found": "true",
        "super.users": "User:ANONYMOUS",
    }
    with (
        Lab(hosts=2) as lab,
        Cluster(lab, tmp_path, controllers=(1,), brokers=(1, 2), settings=settings, secure=True) as cluster,
    ):
        cluster.create_topic("salaries", [[1, 2]])
        cluster.klamm("acls", "add", "--allow-principal", "User:bob", "--producer", "--topic", "salaries")
        cluster.stop(2)
        wait_for(lambda: list(cluster.partitions("salaries", 1)[0].isr) == [1])
        status = cluster.klamm("status").stdout
        assert "1 of 1 topics have under-replicated partitions" in status
        assert "salaries" not in status and "none yet" not in status
        assert "leads no partition." not in cluster.klamm("broker", "maintenance", "on", "1").stdout

        cluster.start(2)
        assert cluster.klamm("status", "--wait").returncode == 0
