"""The schema registry's topic on real brokers: its settings and its loss."""

from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from campaigns.registry.workload import Instance
from harness.samples import run_python, sample
from klamm.client import Admin, AsyncAdmin, ConfigResource, NewTopic, Producer
from klamm.deploy.local import LocalCluster
from klamm.registry.cluster_log import ClusterLog
from klamm.registry.configuration import set_config
from klamm.registry.errors import RegistryError
from klamm.registry.log import UnusableTopicError
from klamm.registry.store import Store


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(3, 1) as started:
        yield started


@asynccontextmanager
async def started_store(cluster: LocalCluster, topic: str) -> AsyncIterator[Store]:
    store = Store(ClusterLog({"bootstrap_servers": cluster.bootstrap_servers}, topic))
    try:
        await store.start()
        yield store
    finally:
        await store.close()


async def start_and_stop(cluster: LocalCluster, topic: str) -> None:
    async with started_store(cluster, topic):
        pass


@pytest.mark.rules("47")
@pytest.mark.parametrize("policy", [None, "delete", "compact"])
async def test_the_topic_becomes_compacted_and_flushed(cluster: LocalCluster, policy: str | None) -> None:
    topic = f"new-{policy}"
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        if policy is not None:
            admin.create_topics([NewTopic(topic, topic_configs={"cleanup.policy": policy})])
        await start_and_stop(cluster, topic)

        def settings() -> set[tuple[str, str]]:
            [entries] = admin.describe_configs([ConfigResource("TOPIC", topic)]).values()
            return {(entry.name, entry.value) for entry in entries if entry.source == "TOPIC"}

        cluster.wait_until(lambda: settings() >= {("cleanup.policy", "compact"), ("flush.messages", "1")})
        assert [len(each.replicas) for each in admin.describe_topics([topic])[0].partitions] == [3]


@pytest.mark.parametrize(
    ("topic", "reason"),
    [
        (NewTopic("wide", 2, topic_configs={"cleanup.policy": "compact"}), "has 2 partitions"),
        (NewTopic("both", 1, topic_configs={"cleanup.policy": "compact,delete"}), "deletes old schemas"),
        (NewTopic("hasty", 1, topic_configs={"cleanup.policy": "compact", "delete.retention.ms": "0"}), "too short"),
    ],
)
async def test_a_wrong_topic_is_refused(cluster: LocalCluster, topic: NewTopic, reason: str) -> None:
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([topic])
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        producer.send(topic.name, b"value", b"key").get()
    with pytest.raises(UnusableTopicError, match=reason):
        await start_and_stop(cluster, topic.name)


async def test_the_documented_permissions_suffice_unless_the_topic_must_be_changed() -> None:
    async def start(arguments: dict[str, Any], topic: str) -> None:
        store = Store(ClusterLog(arguments, topic))
        try:
            await store.start()
        finally:
            await store.close()

    with LocalCluster(1, 1, combined=True, secure=True) as secure:
        for topic in ("new", "unflushed"):
            secure.allow("app", "create", "read", "write", "describe_configs", topic=topic)
        arguments = secure.client_settings("klamm")
        for _ in range(2):  # the second time, the topic exists
            await start(arguments, "new")
        with Admin(**secure.client_settings("klamm", "admin")) as admin:
            unflushed = {"cleanup.policy": "compact", "flush.messages": str(2**63 - 1)}
            admin.create_topics([NewTopic("unflushed", topic_configs=unflushed)])
        with pytest.raises(UnusableTopicError, match=r"flush\.messages=1"):
            await start(arguments, "unflushed")


async def test_nothing_is_written_to_a_topic_that_was_created_again(cluster: LocalCluster) -> None:
    async with (
        started_store(cluster, "lost") as old,
        AsyncAdmin(bootstrap_servers=cluster.bootstrap_servers) as admin,
    ):
        await old.write(lambda state: set_config(state, "a", {"strict": True}))
        await old.current()
        await admin.delete_topics(["lost"])
        await admin.create_topics([NewTopic("lost", 1, topic_configs={"cleanup.policy": "compact"})])
        with pytest.raises(RegistryError, match="klamm schemas export"):
            await old.write(lambda state: set_config(state, "b", {"strict": True}))
        assert list((await old.current()).configs) == ["a"]
        assert (await admin.list_offsets({("lost", 0): -1}))["lost", 0].offset == 0


def test_the_sample_of_the_page_registers_a_schema(cluster: LocalCluster, tmp_path: Path) -> None:
    settings = {"bootstrap.servers": cluster.bootstrap_servers, "listeners": "http://127.0.0.1:0"}
    instance = Instance(settings, tmp_path / "sample.log", {})
    try:
        instance.wait_until_ready()
        program = sample("registry-api-register", {"http://127.0.0.1:8081": instance.url})
        assert run_python(program, tmp_path) == '"string"\n'
    finally:
        instance.kill()
