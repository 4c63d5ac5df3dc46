"""A registry gives no lost schema id again, even if it keeps running or the backup lacked its topic (rule 51)."""

import asyncio
import json
from datetime import UTC, datetime
from pathlib import Path
from urllib.request import Request, urlopen

import pytest
from harness.klamm_command import run_klamm
from harness.waiting import WAIT_S
from klamm.client import Admin, AsyncAdmin, Producer, TopicInfo
from klamm.deploy.local import LocalCluster
from klamm.registry.cluster_log import ClusterLog
from klamm.registry.configuration import set_config
from klamm.registry.log import LogRestoredError
from klamm.registry.store import Store


def register(registry_url: str, schema: str) -> int:
    body = json.dumps({"schema": json.dumps(schema)}).encode()
    url = f"{registry_url}/subjects/orders-value/versions"
    with urlopen(Request(url, body, {"Content-Type": "application/json"})) as response:
        return int(json.load(response)["id"])


def versions(registry_url: str) -> list[int]:
    with urlopen(f"{registry_url}/subjects/orders-value/versions") as response:
        return list(json.load(response))


@pytest.mark.rules("51")
@pytest.mark.parametrize("keeps_running", [False, True])
def test_a_registry_that_is_newer_than_the_backup_gives_no_id_again(keeps_running: bool, tmp_path: Path) -> None:
    with LocalCluster(1, 1, combined=True) as lost:
        with Producer(bootstrap_servers=lost.bootstrap_servers) as producer:
            producer.send("orders", b"order").get(WAIT_S)
        assert run_klamm("backup", str(tmp_path), "--bootstrap-servers", lost.bootstrap_servers).returncode == 0
        lost_id = register(lost.add_registry(), "string")

    with LocalCluster(1, 1, combined=True) as restored:
        running_url = restored.add_registry() if keeps_running else None
        assert run_klamm("restore", str(tmp_path), "--bootstrap-servers", restored.bootstrap_servers).returncode == 0
        assert register(running_url or restored.add_registry(), "long") > lost_id


@pytest.mark.rules("51")
def test_a_running_registry_follows_the_restores_of_its_topic(tmp_path: Path) -> None:
    with LocalCluster(1, 1, combined=True) as cluster, Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        servers = ("--bootstrap-servers", cluster.bootstrap_servers)
        url = cluster.add_registry()
        kept_id = register(url, "int")
        assert run_klamm("backup", str(tmp_path), *servers).returncode == 0
        lost_id = register(url, "long")

        admin.delete_topics(["_schemas"])
        assert "_schemas: 0=1" in run_klamm("restore", str(tmp_path), *servers).stdout
        assert "0=1" in run_klamm("topics", "describe", "_schemas", *servers).stdout
        cluster.wait_until(lambda: versions(url) == [1])
        assert register(url, "int") == kept_id
        assert register(url, "double") > lost_id
        assert versions(url) == [1, 2]


@pytest.mark.rules("51")
async def test_a_running_registry_follows_a_restore_from_the_bucket() -> None:
    async def configure(store: Store, subject: str) -> None:
        await store.write(lambda state: set_config(state, subject, {"compatibility": "FULL"}))

    with LocalCluster(1, 1, combined=True, bucket=True, spare=False) as cluster:
        store = Store(ClusterLog({"bootstrap_servers": cluster.bootstrap_servers}), timeout_s=WAIT_S)
        try:
            await store.start()
            await configure(store, "kept")
            await asyncio.to_thread(cluster.stop)  # this makes a restore point
            backed_up_at = datetime.now(UTC)
            await asyncio.to_thread(cluster.start)
            await configure(store, "lost")

            await asyncio.to_thread(cluster.restore_from_bucket, at=backed_up_at)
            await configure(store, "new")
            state = await store.current()
            assert set(state.configs) == {"kept", "new"}
            assert state.cluster_id_floor > 0
        finally:
            await store.close()


@pytest.mark.rules("51")
async def test_late_news_of_a_restore_stops_its_write_but_needs_no_second_reload(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """During a reload, the registry cannot tell whether another write has succeeded."""
    describe_topics = AsyncAdmin.describe_topics

    with LocalCluster(1, 1, combined=True, bucket=True, spare=False) as cluster:
        log = ClusterLog({"bootstrap_servers": cluster.bootstrap_servers})

        async def describe_after_a_reload(admin: AsyncAdmin, names: list[str]) -> list[TopicInfo]:
            monkeypatch.setattr(AsyncAdmin, "describe_topics", describe_topics)
            await asyncio.to_thread(cluster.stop)  # this makes a restore point
            await asyncio.to_thread(cluster.restore_from_bucket)
            await log.open()
            return await describe_topics(admin, names)

        try:
            await log.open()
            await log.append(b"kept", b"value")
            monkeypatch.setattr(AsyncAdmin, "describe_topics", describe_after_a_reload)
            with pytest.raises(LogRestoredError):
                await log.append(b"decided before the restore", b"value")
            assert await log.end_offset() == 1
        finally:
            await log.close()
