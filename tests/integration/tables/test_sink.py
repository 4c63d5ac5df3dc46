"""Sinks beside a real broker. test_sink_table.py tests the table alone, and campaigns/sink.py kills sinks."""

import asyncio
import inspect
import logging
import os
import signal
import subprocess
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import chdir, suppress
from functools import partial
from json import dumps
from pathlib import Path
from typing import Any
from unittest.mock import patch
from urllib.request import urlopen

import polars
import pytest
import yaml
from harness.console_browser import browser
from harness.free_ports import free_range
from harness.iceberg import read_twice
from harness.klamm_command import KLAMM, run_klamm
from harness.samples import run_shell, sample
from harness.waiting import wait_for
from klamm.client import Admin, ConsumerRebalanceListener, NewPartitions, NewTopic, Producer, TopicPartition
from klamm.console.visitors import Visitors
from klamm.deploy.local import LocalCluster
from klamm.tables import sink
from klamm.tables.iceberg import SinkError
from klamm.tables.iceberg.catalog import FolderCatalog
from klamm.tables.iceberg.sink import Sink
from klamm.tables.kafka_source import KafkaSource
from klamm.tables.source import Source


class Topic:
    """`orders`, with two partitions, and a folder for its table."""

    def __init__(self, cluster: LocalCluster, admin: Admin, producer: Producer, folder: Path) -> None:
        self.admin, self.producer, self.lake = admin, producer, folder / "lake"
        self.servers, self.kafka = cluster.bootstrap_servers, {"bootstrap.servers": cluster.kafka_bootstrap_servers}

    def create(self, policy: str = "delete") -> None:
        self.admin.create_topics([NewTopic("orders", 2, topic_configs={"cleanup.policy": policy})])

    def send(self, *values: Any, partition: int = 0, key: bytes | None = None) -> None:
        for value in values:
            data = dumps(value).encode() if isinstance(value, dict) else value
            self.producer.send("orders", data, key=key, partition=partition).get()

    def sink(self, **options: Any) -> Any:
        connection = {} if "kafka" in options else {"bootstrap_servers": self.servers}
        return sink("orders", self.lake, **{"until_end": True, **connection, **options})

    def read(self, *columns: str) -> list[tuple[Any, ...]]:
        return read_twice(self.lake / "orders", *columns)

    def table(self) -> Any:
        return FolderCatalog(self.lake).load_table("default.orders")

    def group(self) -> str:
        return f"klamm-sink-default.orders-{self.table().metadata.table_uuid.hex[-8:]}"

    def group_offsets(self) -> list[int]:
        found = self.admin.list_consumer_group_offsets(self.group())
        return [found[name].offset for name in sorted(found)]

    async def console_pages(self, *paths: str) -> list[str]:
        visitors = Visitors({"bootstrap_servers": self.servers}, None, with_login=False)
        async with browser(visitors) as client:
            try:
                await client.get(f"/?token={visitors.token}")
                return [(await client.get(path)).text for path in paths]
            finally:
                await visitors.close()


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(1, 1) as cluster:
        yield cluster


@pytest.fixture
def topic(cluster: LocalCluster, tmp_path: Path) -> Iterator[Topic]:
    servers = cluster.bootstrap_servers
    with Admin(bootstrap_servers=servers) as admin, Producer(bootstrap_servers=servers) as producer:
        yield Topic(cluster, admin, producer, tmp_path)
        admin.delete_topics(["orders"])


@pytest.mark.job("main-paths")
def test_the_command_goes_on_where_the_table_ends_and_keeps_bad_records(topic: Topic) -> None:
    topic.create()
    command = "sink", "orders", str(topic.lake), "--exit-at-end", "--bootstrap-servers", topic.servers
    for values in ([{"n": 1}], [b"no JSON"], [{"n": 2, "item": "tea"}, None]):
        topic.send(*values)
        done = run_klamm(*command, is_known=True)
        assert done.returncode == 0, done.stderr
        assert ("bad" in done.stdout) == (b"no JSON" in values)
    assert logging.getLogger("klamm.tables").level == logging.NOTSET
    rows = topic.table().scan().to_arrow().sort_by("_offset").to_pydict()
    assert (rows["n"], rows["item"]) == ([1, None, 2, None], [None, None, "tea", None])
    assert (rows["_value"], rows["_tombstone"]) == ([None, b"no JSON", None, None], [False, False, False, True])
    assert topic.group_offsets() == [4, 0]
    topic.send({"n": 3}, {"n": 4}, {"n": 5})
    of_topic, of_group = asyncio.run(topic.console_pages("/topics/orders", f"/groups/{topic.group()}"))
    assert f'{topic.group()}</a></td><td class="number">3</td>' in of_topic
    assert '<dd class="lag">3</dd>' in of_group


@pytest.mark.parametrize("policy", ["delete", "compact"])
def test_a_field_with_the_name_of_a_column_does_not_stop_the_sink(topic: Topic, policy: str) -> None:
    topic.create(policy)
    fields = {"_key": "mine", "_deleted": True, "_upsert_key": 1, "_timestamp_day": 2}
    topic.send(fields, key=b"a")
    topic.sink()
    assert topic.read("_key", *(f"{name}_field" for name in fields)) == [(b"a", *fields.values())]
    topic.send({".lsn": 3, "_timestamp.day": 4, "klamm's own column key": 5}, key=b"b")
    topic.sink()
    assert topic.read("_lsn_field", "_timestamp_day_field_int64", "klamm's own column key")[1] == (3, 4, 5)


def test_values_that_need_a_registry_are_stored_undecoded_only_on_request(topic: Topic) -> None:
    topic.create()
    topic.send(b"\0\0\0\0\1\2")
    with pytest.raises(SinkError, match="no registry is known"):
        topic.sink(registry_url="")
    assert topic.read("_offset") == []
    topic.sink(registry_url="", raw=True)
    assert topic.read("_value") == [(b"\0\0\0\0\1\2",)]


def test_a_running_sink_notices_a_rollback_of_an_idle_partition(topic: Topic) -> None:
    topic.create()
    topic.send({"n": 1})
    topic.sink()
    stop, empty = threading.Event(), topic.table().snapshots()[0].snapshot_id
    with ThreadPoolExecutor() as threads:
        running = threads.submit(topic.sink, until_end=False, every_s=0.1, stop=stop)
        try:
            topic.send({"n": 2})
            wait_for(lambda: topic.group_offsets() == [2, 0])
            topic.table().manage_snapshots().rollback_to_snapshot(empty).commit()
            wait_for(lambda: topic.table().current_snapshot().snapshot_id != empty)
        finally:
            stop.set()
    running.result()
    assert topic.read("n") == [(1,), (2,)]


@pytest.mark.parametrize("through", ["sdk", "kafka"])
def test_missing_records_and_a_new_topic_stop_the_sink(topic: Topic, through: str) -> None:
    topic.create()
    options = {"kafka": topic.kafka} if through == "kafka" else {}
    topic.send({"n": 0}, {"n": 1})
    topic.admin.delete_records({TopicPartition("orders", 0): 1})  # before the first start, so nothing is missing
    topic.sink(**options)
    topic.send({"n": 2}, {"n": 3}, {"n": 4}, partition=1)
    topic.admin.delete_records({TopicPartition("orders", 1): 2})
    with pytest.raises(SinkError, match="offsets 0 to 1 of orders-1"):
        topic.sink(**options)
    topic.sink(skip_missing=True, **options)
    assert topic.read("n") == [(1,), (4,)]
    topic.admin.delete_topics(["orders"])
    topic.create()
    with pytest.raises(SinkError, match="created again"):
        topic.sink(**options)


def test_an_upsert_over_kafkas_protocol_warns_if_deletes_may_have_expired(
    topic: Topic, caplog: pytest.LogCaptureFixture
) -> None:
    def warns_after(hours: int, *, through_kafka: bool = True) -> bool:
        caplog.clear()
        later_ms = int((time.time() + 3600 * hours) * 1000)
        with patch("klamm.tables.iceberg.sink._now_ms", return_value=later_ms):
            topic.sink(**{"kafka": topic.kafka} if through_kafka else {})
        return "delete.retention.ms" in caplog.text

    topic.create("compact")  # it keeps tombstones for 24 hours
    topic.send({"n": 1}, key=b"a")
    assert not warns_after(hours=25), "the table is new"
    assert not warns_after(hours=25), "nothing is unread"

    topic.send({"n": 2}, key=b"a")
    assert not warns_after(hours=23)

    topic.send(None, key=b"a")
    assert warns_after(hours=25)

    topic.send(None, key=b"b")
    assert not warns_after(hours=25, through_kafka=False), "the broker says that it has removed none"


def test_bad_records_of_a_compacted_topic_leave_their_key_alone(topic: Topic) -> None:
    topic.create("compact")
    for key, values in {b"a": [{"n": 1}, {"n": 2}, b"no JSON"], b"b": [{"n": 3}], b"c": [{"n": 4}]}.items():
        topic.send(*values, key=key)
    assert topic.sink().bad_records == 1
    topic.send(None, key=b"b")
    topic.sink()
    assert topic.read("_key", "n") == [(b"a", 2), (b"c", 4)]
    assert read_twice(topic.lake / "orders_errors", "_key", "_value") == [(b"a", b"no JSON")]
    topic.send(b"no JSON", {"n": 5}, b"no JSON", key=b"c")  # most of what a new sink sees is bad
    assert topic.sink().bad_records == 2
    assert topic.read("_key", "n") == [(b"a", 2), (b"c", 5)]


@pytest.mark.parametrize("through", ["sdk", "kafka"])
def test_two_sinks_share_the_partitions(topic: Topic, through: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def commit_or_fail(self: Sink) -> None:
        if inspect.stack(0)[1].function == "on_partitions_revoked":
            raise OSError("the catalog fails during a rebalance")
        commit(self)

    def all_have_written() -> bool:
        for partition in (0, 1):
            topic.send({"n": 1}, partition=partition)
        sent.append(len(sent))
        return not any(each.done() and each.result() for each in sinks.values()) and all(map(has_written, sinks))

    def has_written(port: int) -> bool:
        with suppress(OSError), urlopen(f"http://127.0.0.1:{port}/metrics?name[]=klamm_sink_records_total") as page:
            return int(page.read().split()[-1]) > 0
        return False

    topic.create()
    commit, stop = Sink._commit, threading.Event()
    monkeypatch.setattr(Sink, "_commit", commit_or_fail)
    options: Any = {"heartbeat_interval_ms": 100}
    if through == "kafka":
        options = {"kafka": topic.kafka | {"heartbeat.interval.ms": 100}}
    sent: list[int] = []
    sinks: dict[int, Any] = {}
    with ThreadPoolExecutor() as threads:
        try:
            for _ in range(2):
                port = free_range(1)
                sinks[port] = threads.submit(
                    topic.sink, until_end=False, every_s=0.5, stop=stop, metrics=port, **options
                )
                wait_for(all_have_written)
            wait_for(lambda: topic.group_offsets() == [len(sent)] * 2)
        finally:
            stop.set()
    assert sum(each.result().records for each in sinks.values()) == 2 * len(sent)
    assert topic.read("_topic_partition", "_offset") == [(partition, offset) for partition in (0, 1) for offset in sent]


@pytest.mark.parametrize("through", ["sdk", "kafka"])
def test_one_sink_owns_an_upsert_and_another_takes_over(topic: Topic, through: str) -> None:
    def partition_count(port: int) -> int:
        with suppress(OSError), urlopen(f"http://127.0.0.1:{port}/metrics?name[]=klamm_sink_partitions") as page:
            return int(page.read().split()[-1])
        return -1

    def have_both_joined() -> bool:
        (group,) = topic.admin.describe_consumer_groups([topic.group()]).values()
        return group.state == "Stable" and len(group.members) == 2

    def send_to_all(number: int, count: int) -> None:
        with Producer(bootstrap_servers=topic.servers) as producer:
            for partition in range(count):
                producer.send("orders", b'{"n": %d}' % number, key=b"%d" % partition, partition=partition)

    topic.create("compact")
    topic.sink()
    options: Any = {"heartbeat_interval_ms": 100, "metadata_max_age_ms": 200}
    if through == "kafka":
        options = {"kafka": topic.kafka | {"heartbeat.interval.ms": 100, "topic.metadata.refresh.interval.ms": 200}}
    first_port = free_range(2)
    stops = {port: threading.Event() for port in (first_port, first_port + 1)}
    with ThreadPoolExecutor() as threads:
        try:
            sinks = {
                port: threads.submit(topic.sink, until_end=False, every_s=0.2, stop=stop, metrics=port, **options)
                for port, stop in stops.items()
            }
            wait_for(have_both_joined)
            send_to_all(1, count=2)
            wait_for(lambda: topic.group_offsets() == [1, 1])
            topic.admin.create_partitions({"orders": NewPartitions(3)}, force=True)
            wait_for(lambda: sorted(map(partition_count, sinks)) == [0, 3])
            standby, owner = sorted(sinks, key=partition_count)

            stops[owner].set()
            assert sinks[owner].result().records == 2
            send_to_all(2, count=3)
            wait_for(lambda: topic.group_offsets() == [2, 2, 1])
        finally:
            for stop in stops.values():
                stop.set()
    assert sinks[standby].result().records == 3
    assert topic.read("_key", "n") == [(b"0", 2), (b"1", 2), (b"2", 2)]


def test_a_group_without_offsets_is_no_error_however_soon_a_poll_ends_after_the_rebalance(topic: Topic) -> None:
    class FromTheStart(ConsumerRebalanceListener):
        def on_partitions_revoked(self, revoked: set[TopicPartition]) -> None:
            pass

        def on_partitions_assigned(self, assigned: set[TopicPartition]) -> None:
            for name in assigned:
                source.committed(name)  # its response follows that of any such request by librdkafka itself
                source.seek(name, 0)

    topic.create()
    topic.send({"n": 1})
    with KafkaSource(topic.kafka, "without-offsets") as source:
        source.subscribe(["orders"], FromTheStart())
        batch = wait_for(lambda: source.poll_batch(0))
    assert batch is not None and batch.num_rows == 1


@pytest.mark.parametrize("owner_uses_kafka", [False, True])
def test_a_sink_with_another_client_than_the_owner_says_what_to_do(topic: Topic, owner_uses_kafka: bool) -> None:
    topic.create("compact")
    topic.sink()
    topic.send({"n": 1}, key=b"1")
    stop = threading.Event()
    with_sdk = partial(topic.sink, until_end=False, every_s=0.2, stop=stop)
    with_kafka = partial(with_sdk, kafka=topic.kafka)
    with ThreadPoolExecutor() as threads:
        try:
            owner = threads.submit(with_kafka if owner_uses_kafka else with_sdk)
            wait_for(lambda: topic.group_offsets() == [1, 0])
            other = threads.submit(with_sdk if owner_uses_kafka else with_kafka)
            wait_for(other.done)
        finally:
            stop.set()
    assert owner.result().records == 1
    with pytest.raises(SinkError, match="--kafka"):
        other.result()


def test_the_samples_of_the_page_and_a_clean_stop(topic: Topic, tmp_path: Path) -> None:
    topic.create()
    topic.send({"n": 1})
    variables = {"KLAMM_BOOTSTRAP_SERVERS": topic.servers}
    command = [KLAMM, *sample("sink-command").split()[1:]]
    with subprocess.Popen(command, cwd=tmp_path, env=os.environ | variables) as process:
        try:
            wait_for(lambda: (topic.lake / "orders" / "metadata" / "version-hint.text").exists())
            wait_for(lambda: topic.group_offsets() == [0, 0])
        finally:
            process.send_signal(signal.SIGTERM)
    assert process.returncode == 0
    with patch.dict(os.environ, variables), chdir(tmp_path):
        exec(sample("sink-python"), {})
    assert topic.read("n") == [(1,)]
    assert yaml.safe_load(sample("sink-catalog"))["catalog"]["lake"]["uri"]


def test_a_sink_that_is_stopped_commits_what_it_has_read(topic: Topic, monkeypatch: pytest.MonkeyPatch) -> None:
    def step_and_stop(self: Sink) -> None:
        step(self)
        if self._pending:
            stop.set()

    topic.create()
    topic.send({"n": 1})
    step, stop = Sink._step, threading.Event()
    monkeypatch.setattr(Sink, "_step", step_and_stop)
    assert topic.sink(until_end=False, every_s=3600, stop=stop).records == 1


def test_a_sink_commits_nothing_to_its_group_before_it_has_joined(topic: Topic) -> None:
    """The consumer would refuse, and the log would tell the user to call poll()."""
    topic.create()
    topic.send({"n": 1})
    stop = threading.Event()
    with patch.object(Source, "commit", side_effect=lambda _: stop.set()) as commit:
        topic.sink(until_end=False, stop=stop)
    (first_offsets,) = commit.call_args_list[0].args
    assert first_offsets == {TopicPartition("orders", 0): 0, TopicPartition("orders", 1): 0}


@pytest.mark.parametrize("through", ["sdk", "kafka"])
def test_a_sink_without_partitions_has_no_lag(topic: Topic, through: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def step_and_leave(self: Sink) -> None:
        step(self)
        if self._progress.lag:
            topic.send({"n": 2})  # for the next owner
            self._source.unsubscribe()
            stop.set()

    topic.create()
    topic.send({"n": 1})
    step, stop = Sink._step, threading.Event()
    monkeypatch.setattr(Sink, "_step", step_and_leave)
    options = {"kafka": topic.kafka} if through == "kafka" else {}
    assert topic.sink(until_end=False, stop=stop, **options).lag == 0


def test_the_command_takes_a_named_catalog_and_the_settings_of_confluent_kafka(topic: Topic, tmp_path: Path) -> None:
    topic.create()
    topic.send({"n": 1})
    catalog = {"uri": f"sqlite:///{tmp_path}/named.db", "warehouse": f"file://{tmp_path}"}
    (tmp_path / ".pyiceberg.yaml").write_text(yaml.safe_dump({"catalog": {"lake": catalog}}))
    (tmp_path / "kafka").write_text(f"bootstrap.servers={topic.kafka['bootstrap.servers']}\n")
    command = "klamm sink orders --catalog lake --table shop.orders --kafka-config kafka --prefix kafka_ --exit-at-end"
    run_shell(command, tmp_path, {"PYICEBERG_HOME": str(tmp_path)})
    [file] = (tmp_path / "shop" / "orders").rglob("*.parquet")
    assert polars.read_parquet(file).select("kafka_offset", "n").rows() == [(0, 1)]


def test_the_command_takes_a_schema_and_columns(topic: Topic, tmp_path: Path) -> None:
    topic.create()
    topic.send(b"\x08\x07\x12\x03tea")
    messages = "message Other {} message Order { int32 n = 1; string item = 2; }"
    (tmp_path / "shop.proto").write_text(f'syntax = "proto3"; package shop; {messages}')
    command = "klamm sink orders lake --schema shop.proto --message Order --columns item --exit-at-end"
    run_shell(command, tmp_path, {"KLAMM_BOOTSTRAP_SERVERS": topic.servers})
    assert topic.read("item") == [("tea",)]
    assert "n" not in topic.table().schema().column_names


@pytest.mark.parametrize(
    ("arguments", "problem"),
    [
        (["order", "lake"], "does not exist"),
        (["orders"], "either a folder"),
        (["orders", "s3://lake"], "needs a catalog"),
        (["orders", "--catalog", "nowhere"], "nowhere"),
        (["orders", "lake", "--schema", "missing.avsc"], "missing.avsc"),
        (["orders", "lake", "--columns", "a,"], "columns"),
        (["orders", "lake", "--metrics", "x"], "host:port"),
        (["orders", "lake", "--prefix", "kafka.", "--exit-at-end"], "dot"),
        (["orders", "lake", "--timezone", "Atlantis", "--exit-at-end"], "Atlantis"),
    ],
)
def test_mistakes_get_a_message(topic: Topic, tmp_path: Path, arguments: list[str], problem: str) -> None:
    topic.create()
    done = run_klamm("sink", *arguments, "--bootstrap-servers", topic.servers, folder=tmp_path, is_known=True)
    assert done.returncode and problem in done.stderr


@pytest.mark.parametrize("is_added_before", [True, False])
def test_a_partition_that_the_backup_lacked_is_read_from_its_start(
    topic: Topic, tmp_path: Path, is_added_before: bool
) -> None:
    def klamm(*arguments: str) -> None:
        done = run_klamm(*arguments, "--bootstrap-servers", topic.servers, is_known=True)
        assert done.returncode == 0, done.stdout + done.stderr

    def add_partition(*values: bytes) -> None:
        klamm("topics", "alter", "orders", "--partitions", "3")
        with Producer(bootstrap_servers=topic.servers) as producer:
            for value in values:
                producer.send("orders", value, partition=2)

    topic.create()
    topic.send({"n": 0})
    klamm("backup", str(tmp_path / "backup"))
    if is_added_before:
        add_partition(b'{"n": 1}')
    topic.sink()
    topic.admin.delete_topics(["orders"])
    klamm("restore", str(tmp_path / "backup"), "--topic", "orders")
    topic.sink()
    add_partition(b'{"n": 2}', b'{"n": 3}')

    assert [topic.sink().records, topic.sink().records] == [2, 0]


@pytest.mark.parametrize("upsert", [False, True])
def test_the_table_follows_two_restores_of_one_directory(topic: Topic, tmp_path: Path, upsert: bool) -> None:
    def klamm(command: str) -> None:
        arguments = (str(tmp_path / "backup"), "--topic", "orders", "--bootstrap-servers", topic.servers)
        done = run_klamm(command, *arguments, is_known=True)
        assert done.returncode == 0, done.stdout + done.stderr

    topic.create()
    topic.send({"n": 0}, key=b"kept")
    klamm("backup")
    for numbers in ([1, 2], [3]):
        topic.admin.delete_topics(["orders"])
        klamm("restore")
        with Producer(bootstrap_servers=topic.servers) as topic.producer:
            topic.send(*({"n": number} for number in numbers), key=b"new")
        topic.sink(upsert=upsert)
    assert sorted(topic.table().scan().to_arrow()["n"].to_pylist()) == ([0, 3] if upsert else [0, 1, 2, 3])
