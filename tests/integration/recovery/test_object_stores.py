"""Every store keeps the promises of `Store`, and a real broker works with real S3 servers."""

import asyncio
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from harness.free_ports import free_range
from harness.s3_servers import SERVERS, S3Server, running, store_with
from harness.waiting import WAIT_MS, wait_for
from klamm.broker.bucket.store import BucketError, MissingObjectError, Store
from klamm.client import Admin, ConfigResource, Consumer, NewTopic, Producer
from klamm.deploy.local import LocalCluster
from klamm.proto.identifiers import TopicPartition


@pytest.fixture(scope="module", params=SERVERS)
def server(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[S3Server]:
    with running(request.param, tmp_path_factory.mktemp(request.param)) as started:
        yield started


async def keeps_its_promises(store: Store, many: int) -> None:
    async def listed(prefix: str) -> dict[str, int]:
        found = [each async for each in store.list(prefix)]
        assert len(found) == len(set(found))
        return dict(found)

    large = bytearray(os.urandom(7 << 20))
    objects = {"a/b/digits": b"0123456789", "a/empty": b"", "a/large": large, "ab/view": memoryview(b"abc")[1:]}
    for key, data in objects.items():
        await store.put(key, data)  # type: ignore[arg-type]
    for key, data in objects.items():
        for start, end in (
            (0, None),
            (0, 0),
            (0, 3),
            (3, None),
            (3, 3),
            (5, 50),
            (10, 20),
            (11, None),
            (1 << 30, 1 << 31),
        ):
            assert await store.get(key, start, end) == bytes(data)[start:end], (key, start, end)  # type: ignore[call-overload]
    assert await listed("a/") == {"a/b/digits": 10, "a/empty": 0, "a/large": len(large)}
    assert await listed("a/c/") == {}
    for span in ((), (2, 5), (2, 2)):
        with pytest.raises(MissingObjectError):
            await store.get("a/missing", *span)

    keys = [f"many/{number % 3}/{number}" for number in range(many)]
    for first in range(0, many, 20):
        await asyncio.gather(*(store.put(key, b"x") for key in keys[first : first + 20]))
    assert (await listed("")).keys() == {*keys, *objects}
    for first in range(0, many, 20):
        await asyncio.gather(*map(store.delete, keys[first : first + 20]))
    for key in (*objects, "a/missing", "a/empty"):
        await store.delete(key)
    assert await listed("") == {}


def test_a_folder_keeps_the_promises_of_a_store(tmp_path: Path) -> None:
    asyncio.run(keeps_its_promises(store_with({"remote.log.storage.url": tmp_path.as_uri()}), 20))
    assert [path.name for path in tmp_path.rglob("*")] == [".incoming"]


def test_a_server_keeps_the_promises_of_a_store(server: S3Server) -> None:
    asyncio.run(keeps_its_promises(server.store("some/prefix"), 1_010))  # a page of a listing has 1,000


async def test_wrong_keys_are_an_outage_until_their_file_is_corrected(server: S3Server, tmp_path: Path) -> None:
    (keys := tmp_path / "keys").write_text(f"AWS_ACCESS_KEY_ID={server.key_id}\nAWS_SECRET_ACCESS_KEY=wrong\n")
    store = store_with(server.settings() | {"remote.log.storage.credentials.location": str(keys)})
    with pytest.raises(BucketError, match="403") as raised:
        await store.get("missing")
    assert type(raised.value) is BucketError
    keys.write_bytes((server.folder / "keys").read_bytes())
    with pytest.raises(MissingObjectError):
        await store.get("missing")


def test_a_broker_serves_the_history_from_a_server(server: S3Server, monkeypatch: pytest.MonkeyPatch) -> None:
    def is_reported() -> bool:
        return any("cannot use its bucket" in each for each in cluster.describe().problems)

    settings = server.settings("broker") | {"log.retention.check.interval.ms": "200"}
    del settings["remote.log.storage.credentials.location"]
    for name, value in server.environment.items():
        monkeypatch.setenv(name, value)
    tiered = {"remote.storage.enable": "true", "local.retention.bytes": "1", "segment.bytes": str(1 << 20)}
    values = [os.urandom(400_000) for _ in range(8)]
    with LocalCluster(1, 1, combined=True, settings=settings) as cluster:
        servers = cluster.bootstrap_servers
        with Admin(bootstrap_servers=servers) as admin, Producer(bootstrap_servers=servers) as producer:
            admin.create_topics([NewTopic("t", 1, 1, topic_configs=tiered)])
            for value in values:
                producer.send("t", value).get()
            described = str(admin.describe_configs([ConfigResource("broker", "1")]))
        first_segment = cluster.layout.brokers[0].data_folder / "t-0" / f"{0:020}.log"
        cluster.wait_until(lambda: not first_segment.exists(), what="the disk drops the first records")

        server.pause()
        try:
            cluster.restart(1)  # a bucket that does not answer delays neither a stop nor a start
            cluster.wait_until(is_reported)
        finally:
            server.resume()
        cluster.wait_until(lambda: not is_reported())
        with Consumer(bootstrap_servers=servers, auto_offset_reset="earliest", consumer_timeout_ms=WAIT_MS) as consumer:
            consumer.assign([TopicPartition("t", 0)])
            assert [next(consumer).value for _ in values] == values

        files = [path.read_bytes() for path in cluster.data_folder.rglob("*") if path.is_file()]
        assert server.url("broker") in described
        for key in server.environment.values():
            assert key not in described and not any(key.encode() in each for each in files)


def test_each_worker_of_a_combined_node_uploads_its_partitions(tmp_path: Path) -> None:
    port = free_range(6)
    (bucket := tmp_path / "bucket").mkdir()
    (config := tmp_path / "node.properties").write_text(
        f"node.id=1\nnum.workers=2\ncontroller.quorum.voters=1@127.0.0.1:{port}\nhttp.listener=none\n"
        f"listeners=CONTROLLER://127.0.0.1:{port},GRPC://127.0.0.1:{port + 2}\n"
        f"log.dirs={tmp_path}/data\nmetadata.log.dir={tmp_path}/metadata\nremote.log.storage.url={bucket.as_uri()}\n"
    )
    command = [sys.executable, "-P", "-m", "klamm.deploy.node", "--config", str(config), "--new-quorum"]
    with subprocess.Popen(command, stdin=subprocess.DEVNULL) as node:
        try:
            wait_for(lambda: any(bucket.glob("*/rounds/*")) or node.poll() is not None)
            servers = f"127.0.0.1:{port + 2}"
            with Admin(bootstrap_servers=servers) as admin, Producer(bootstrap_servers=servers) as producer:
                wait_for(lambda: [each.fenced for each in admin.describe_cluster().brokers] == [False, False])
                tiered = {"remote.storage.enable": "true", "segment.bytes": str(1 << 20)}
                admin.create_topics([NewTopic("t", -1, -1, {0: [1], 1: [1001]}, tiered)])
                for partition in (0, 0, 1, 1):
                    producer.send("t", os.urandom(600_000), partition=partition).get()
                wait_for(lambda: {path.parent.name for path in bucket.glob("*/logs/*/*/*")} == {"0", "1"})
        finally:
            node.terminate()
    assert node.returncode == 0
