"""The console breaks the nodes of a local cluster, says what follows, and shows the past."""

import asyncio
import re
import subprocess
from collections.abc import Callable, Iterator
from typing import Any

import httpx
import pytest
from harness.console_browser import browser
from harness.free_ports import free_range
from harness.klamm_command import KLAMM
from harness.samples import sample
from harness.waiting import WAIT_S, wait_for
from klamm.client import Admin, AsyncAdmin, NewTopic
from klamm.console.load import Load
from klamm.console.local_nodes import FolderNodes
from klamm.console.visitors import Visitors
from klamm.console.watch.view import ClusterView
from klamm.console.watch.watcher import Moment, Watcher
from klamm.deploy.machine.standing_cluster import ClusterPlan, StandingCluster


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[StandingCluster]:
    first = free_range(12)
    plan = ClusterPlan(
        first_broker_port=first,
        first_controller_port=first + 3,
        first_kafka_port=first + 6,
        first_http_port=first + 9,
        combined=True,
    )
    cluster = StandingCluster.create(tmp_path_factory.mktemp("console") / ".klamm", plan)
    cluster.start()
    yield cluster
    StandingCluster.load(cluster.layout.folder).processes.kill_all()


async def act(client: httpx.AsyncClient, action: str, node: str) -> str:
    """Presses a button of the live page, and returns what the console says."""
    (token, *_) = re.findall(r'name="token" value="([^"]+)"', (await client.get("/")).text)
    form = {"token": token, "action": action, "node": node}
    response = await client.post("/live/nodes", data=form, headers={"Accept": "application/json"})
    return str(response.json()["text"])


async def until[T](watcher: Watcher, condition: Callable[[ClusterView], T | None]) -> T:
    """Looks at the cluster until the condition has a true result, and returns it."""
    while True:
        watcher.note_visit()
        if watcher.view is not None and (found := condition(watcher.view)):
            return found
        await asyncio.sleep(0.1)


async def happened(watcher: Watcher, title: str) -> Moment:
    """Waits for an event."""

    def find(_: ClusterView) -> Moment | None:
        moments = (moment for moment in watcher.moments if any(title in event.title for event in moment.events))
        return next(moments, None)

    return await until(watcher, find)


async def test_a_leader_is_cut_off_and_comes_back(cluster: StandingCluster) -> None:
    servers = cluster.layout.bootstrap_servers
    with Admin(bootstrap_servers=servers) as admin:
        admin.create_topics([NewTopic("letters", 1, 3)])
        leader = admin.describe_topics(["letters"])[0].partitions[0].leader

    visitors = Visitors({"bootstrap_servers": servers}, FolderNodes(cluster.layout.folder), with_login=False)
    async with browser(visitors) as client:
        await client.get(f"/?token={visitors.token}")
        watcher = visitors._own.watcher
        await until(watcher, lambda view: view.partitions)
        assert "no other node can reach it" in await act(client, "cut off", f"broker-{leader}")
        await happened(watcher, f"Node {leader} was cut off")
        elected = await happened(watcher, f"leads now instead of broker {leader}")
        shown = (await client.get(f"/live/moments/{elected.number}")).json()
        assert {each["process"] for each in shown["brokers"] if each["broker_id"] == leader} == {"cut off"}
        await until(watcher, lambda view: view.partitions[0].stale_leaders == (leader,))
        assert "reaches the other nodes again" in await act(client, "reconnect", f"broker-{leader}")
        await happened(watcher, f"broker {leader} joined the ISR")
        await until(watcher, lambda view: not view.partitions[0].stale_leaders)
    await visitors.close()


async def test_the_consumer_of_the_load_is_a_member_of_a_group_that_commits(cluster: StandingCluster) -> None:
    settings: dict[str, Any] = {"bootstrap_servers": cluster.layout.bootstrap_servers}

    with Admin(**settings) as watching:
        async with AsyncAdmin(**settings) as admin:
            load = Load(settings, lambda: admin)
            await load.start()
            try:
                await asyncio.to_thread(
                    wait_for, lambda: load.consumed and watching.list_consumer_group_offsets(load.group)
                )
                assert (await admin.describe_consumer_groups([load.group]))[load.group].members
                assert load.consumed <= load.sent and not load.problem
            finally:
                await load.stop()


def test_the_command_shows_the_cluster_of_its_folder(cluster: StandingCluster) -> None:
    command = sample("console-start", {"klamm": KLAMM, "8080": 0}).split()
    with subprocess.Popen(command, cwd=cluster.layout.folder.parent, stdout=subprocess.PIPE, text=True) as console:
        try:
            assert console.stdout is not None
            address = console.stdout.readline().split()[-1]
            assert (
                'data-can-break="yes"'
                in httpx.get(address, follow_redirects=True, timeout=WAIT_S, trust_env=False).text
            )
        finally:
            console.terminate()


async def test_nodes_of_other_clusters_cannot_be_touched() -> None:
    """This also holds for a visitor who logs in to a cluster on this machine."""

    visitors = Visitors({"bootstrap_servers": "127.0.0.1:1"}, None, with_login=False)
    async with browser(visitors) as client:
        page = (await client.get(f"/?token={visitors.token}")).text
        assert 'data-can-break="no"' in page and 'id="act"' not in page
        (visit,) = visitors._visits.values()
        form = {"token": visit.form_token, "action": "cut off", "node": "broker-1"}
        response = await client.post("/live/nodes", data=form, headers={"Accept": "application/json"})
        assert "only nodes that `klamm up` has started" in response.json()["text"]
    await visitors.close()
