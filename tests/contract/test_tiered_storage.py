"""Tiered topics as Kafka's clients and tools see them (KIP-405), with one broker and with three.

Apache Kafka runs the same tests, which shows that they expect the right things. Those that take the fixture `local`
are for Klamm alone.
"""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Final

import pytest
from benchmarks.apache_kafka import ApacheKafka, tiered_storage
from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewPartitions
from contract.kafka_clients import NEVER_FENCED_ALIVE, read, read_confluent
from contract.kafka_tools import KafkaTools, NoKafkaToolsError
from contract.share_consumers import accept, configure_group, worker
from contract.tiered_topic import (
    BATCH,
    EARLIEST,
    EARLIEST_LOCAL,
    EARLIEST_PENDING,
    LATEST,
    LATEST_TIERED,
    MAX_TIMESTAMP,
    SEGMENT,
    SEGMENT_BYTES,
    TIERED,
    Topic,
    time_of,
    value_of,
)
from harness.klamm_command import run_klamm
from harness.librdkafka import FREQUENT_METADATA
from harness.plain_records import PlainClient
from harness.raw_client import served_offsets
from harness.record_batches import YESTERDAY_MS, record_batch
from harness.s3_servers import running
from harness.slow_proxy import slow_proxy
from harness.waiting import WAIT_S, wait_for
from kafka import KafkaConsumer
from klamm.deploy.local import LocalCluster
from klamm.proto.errors import ErrorCode
from klamm.proto.records.batch import parse_header

pytestmark = [pytest.mark.job("recovery"), pytest.mark.timeout(600)]  # Maven may have to bring the jars first

QUICK: Final = {"remote.log.manager.task.interval.ms": "100", "log.retention.check.interval.ms": "200"}
ENABLE, COPY_DISABLE, DELETE = "remote.storage.enable", "remote.log.copy.disable", "remote.log.delete.on.disable"
EDGES: Final = (EARLIEST, EARLIEST_LOCAL, LATEST_TIERED, EARLIEST_PENDING, LATEST)
ALL: Final = list(range(350))
type System = LocalCluster | ApacheKafka


@pytest.fixture(scope="module", params=[1, 3, pytest.param("apache", marks=pytest.mark.job("java"))])
def system(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[System]:
    if request.param != "apache":
        with LocalCluster(request.param, 1, settings=QUICK | NEVER_FENCED_ALIVE, bucket=True) as cluster:
            yield cluster
        return
    try:
        few = {"share.coordinator.state.topic.num.partitions": "1"}
        node = ApacheKafka(
            1, starts_quickly=True, settings=QUICK | few | tiered_storage(tmp_path_factory.mktemp("bucket"))
        )
    except NoKafkaToolsError as error:
        pytest.skip(str(error))
    with closing(node):
        node.start()
        yield node


@pytest.fixture
def local(system: System) -> LocalCluster:
    if not isinstance(system, LocalCluster):
        pytest.skip("for Klamm alone")
    return system


def topic_of(system: System, name: str) -> Topic:
    return Topic(system.kafka_bootstrap_servers if isinstance(system, LocalCluster) else system.servers, name)


def with_history(topic: Topic) -> Topic:
    """Leaves three segments in the bucket, and half of one on the disk."""
    return topic.create().write(len(ALL)).await_offset(EARLIEST_LOCAL, 300)


@pytest.fixture
def topic(system: System, name: str) -> Topic:
    """It does not exist yet."""
    return topic_of(system, name)


@pytest.fixture(scope="module")
def history(system: System) -> Topic:
    """For tests that change nothing."""
    return with_history(topic_of(system, "history"))


# --- settings ------------------------------------------------------------------------------------------------------


def test_the_settings_have_kafkas_defaults(topic: Topic) -> None:
    expected = dict.fromkeys((ENABLE, COPY_DISABLE, DELETE), "false")
    expected |= {"local.retention.ms": "-2", "local.retention.bytes": "-2"}
    expected |= {"remote.copy.lag.ms": "0", "remote.copy.lag.bytes": "-1"}
    found = topic.create({}).settings()
    assert {key: (found[key].value, found[key].config_source, found[key].read_only) for key in expected} == {
        key: (value, 5, False) for key, value in expected.items()
    }
    of_broker = topic.settings(4, "1")
    assert [of_broker[key].value for key in ("remote.log.storage.system.enable", "log.local.retention.ms")] == [
        "true",
        "-2",
    ]


def test_creating_and_both_ways_of_altering_refuse_the_same_settings(topic: Topic) -> None:
    invalid = ["cleanup.policy=compact", "cleanup.policy=compact,delete", f"{COPY_DISABLE}=maybe"]
    valid = ["cleanup.policy=delete", "cleanup.policy=", f"{COPY_DISABLE}=true", f"{DELETE}=true"]
    for unit in ("ms", "bytes"):
        whole, local, lag = f"retention.{unit}", f"local.retention.{unit}", f"remote.copy.lag.{unit}"
        invalid += [f"{whole}=9 {local}=10", f"{whole}=9 {local}=-1", f"{local}=-3", f"{lag}=-2"]
        invalid += [f"{whole}=9 {local}=8 {COPY_DISABLE}=true", f"{local}=9 {lag}=10", f"{whole}=9 {lag}=10"]
        valid += [f"{whole}=9 {local}=9 {COPY_DISABLE}=true", f"{whole}=-1 {local}=-1 {lag}=10", f"{local}=0"]
        valid += [f"{local}=9 {lag}=9", f"{local}=9 {lag}=-1", f"{ENABLE}=false {whole}=9 {local}=10"]
    topic.create({})
    for case in invalid + valid:
        settings = {ENABLE: "true", **dict(each.split("=") for each in case.split())}
        codes = [attempt(settings) for attempt in (topic.try_create, topic.try_replace, topic.try_change)]
        assert codes == [ErrorCode.INVALID_CONFIG if case in invalid else 0] * 3, case


def test_a_tiered_topic_refuses_changes_that_would_lose_its_history(history: Topic) -> None:
    changes = [{ENABLE: "false"}, {ENABLE: None}, {COPY_DISABLE: "true"}, {"cleanup.policy": "compact"}]
    assert {history.try_replace({}), *map(history.try_change, changes)} == {ErrorCode.INVALID_CONFIG}
    assert history.try_change({ENABLE: None, DELETE: "true"}) == history.try_replace({DELETE: "true"}) == 0


# --- offsets -------------------------------------------------------------------------------------------------------


def first_epoch(topic: Topic) -> int:
    """Returns the leader epoch in the first batch. Klamm begins above 0 if an earlier test has deleted a topic."""
    return parse_header(topic.fetch(0).records).partition_leader_epoch


def test_special_offsets(history: Topic) -> None:
    edges = [history.list_offset(timestamp) for timestamp in EDGES]
    assert [edge.offset for edge in edges] == [0, 300, 299, 300, 350]
    assert {(edge.timestamp, edge.leader_epoch) for edge in edges[:-1]} == {(-1, first_epoch(history))}
    for timestamp, since in ((EARLIEST_LOCAL, 8), (LATEST_TIERED, 9), (EARLIEST_PENDING, 11)):
        codes = [history.list_offset(timestamp, version=version).error_code for version in (since - 1, since)]
        assert codes == [ErrorCode.UNSUPPORTED_VERSION, 0]


def test_special_offsets_while_nothing_is_uploaded(system: System, name: str) -> None:
    assert topic_of(system, f"{name}-plain").create({}).write(150).offsets(*EDGES) == [0, 0, -1, -1, 150]
    topic = topic_of(system, name).create()
    assert topic.write(0).offsets(*EDGES) == [0, 0, -1, -1, 0]
    assert topic.write(10).offsets(*EDGES) == [0, 0, -1, 0, 10]
    assert topic.delete_before(3) == 3 and topic.offsets(*EDGES) == [3, 3, -1, 3, 10]


def test_look_ups_by_time(history: Topic) -> None:
    times = [0, time_of(3), time_of(99) + 1, time_of(151), time_of(320), time_of(152) + 1]
    assert history.offsets(*times) == [0, 3, 100, 151, 152, -1]
    listed = history.list_offset(time_of(7) - 1)
    assert (listed.timestamp, listed.leader_epoch) == (time_of(7), first_epoch(history))


def test_the_largest_timestamp_may_be_in_the_bucket(local: LocalCluster, history: Topic) -> None:
    assert history.offsets(MAX_TIMESTAMP) == [152]


def test_log_dirs_show_only_the_disk(history: Topic) -> None:
    wait_for(lambda: {0 < each < SEGMENT_BYTES for each in history.disk_bytes()} == {True})


# --- reads ---------------------------------------------------------------------------------------------------------


def test_fetches_keep_their_limits(history: Topic) -> None:
    wait_for(lambda: history.fetch(0).records)  # Kafka gives up on a read that takes half a second
    found = history.fetch(107, 1)
    assert served_offsets(found.records) == list(range(105, 110))
    assert (found.log_start_offset, found.last_stable_offset, found.high_watermark) == (0, 350, 350)
    assert 100_000 < len(history.fetch(0, 120_000).records) <= 120_000
    assert 100_000 < len(history.fetch(0, max_bytes=120_000, min_bytes=1 << 30).records) <= 120_000
    assert history.fetch(351).error_code == ErrorCode.OFFSET_OUT_OF_RANGE


@pytest.mark.job("main-paths")
def test_consumers_read_both_tiers(history: Topic) -> None:
    assert history.read(len(ALL)) == [ALL]


def test_groups_begin_in_the_bucket(history: Topic, name: str) -> None:
    for protocol in ("classic", "consumer"):
        group = {"group.id": f"{name}-{protocol}", "group.protocol": protocol, "auto.offset.reset": "earliest"}
        for expected in (ALL[:120], ALL[120:]):  # the second member goes on where the first has committed
            with closing(Consumer({"bootstrap.servers": history.servers, **FREQUENT_METADATA, **group})) as consumer:
                consumer.subscribe([history.name])
                assert [each.offset() for each in read_confluent(consumer, len(expected))] == expected
    with closing(KafkaConsumer(history.name, bootstrap_servers=history.servers, auto_offset_reset="earliest")) as other:
        assert [each.value for each in read(other, len(ALL))] == list(map(value_of, ALL))


def test_a_share_group_begins_in_the_bucket(local: LocalCluster, history: Topic) -> None:
    """Kafka 4.4.0 is no reference here, because its share groups sometimes stall."""
    configure_group(history.servers, history.name, {"share.auto.offset.reset": "earliest"})
    with closing(worker(history.servers, history.name)) as member:
        assert sorted(accept(member, len(ALL))) == ALL


def test_aborted_records_stay_hidden(topic: Topic) -> None:
    topic.create()
    producers = [Producer({"bootstrap.servers": topic.servers, "transactional.id": topic.name + it}) for it in "ab"]
    long, short = producers
    for each in producers:
        each.init_transactions(WAIT_S)
    long.begin_transaction()  # it spans all objects, and its marker is on the disk
    for first in range(0, 360, 30):
        short.begin_transaction()
        long.produce(topic.name, b"-1")
        for number in range(first, first + 30):
            short.produce(topic.name, value_of(number))
        assert [each.flush(WAIT_S) for each in producers] == [0, 0]
        (short.abort_transaction if first % 60 else short.commit_transaction)(30)
    long.abort_transaction(WAIT_S)
    topic.await_offset(EARLIEST_LOCAL, 250)
    committed = [number for number in range(360) if number % 60 < 30]
    for fetch_bytes in (1, 1 << 20):
        assert topic.read(len(committed), settings={"max.partition.fetch.bytes": fetch_bytes}) == [committed]
    assert topic.read(372, settings={"isolation.level": "read_uncommitted"})[0].count(-1) == 12


def test_added_partitions_are_tiered_and_one_consumer_reads_them_all(topic: Topic) -> None:
    topic.create({**TIERED, "local.retention.ms": "100"})
    admin = AdminClient({"bootstrap.servers": topic.servers})
    admin.create_partitions([NewPartitions(topic.name, 20)])[topic.name].result(WAIT_S)
    for partition in range(20):
        topic.write(2 * BATCH, partition)
    for partition in range(20):
        topic.await_offset(EARLIEST_LOCAL, 10, partition)
    assert topic.read(200, 20) == [ALL[:10]] * 20


def test_a_record_of_two_megabytes(topic: Topic) -> None:
    topic.create({**TIERED, "max.message.bytes": "3000000", "segment.bytes": "3000000"})
    for number in range(3):
        topic.produce(bytes(record_batch([value_of(number).ljust(2_000_000)], timestamps=YESTERDAY_MS)))
    assert topic.await_offset(EARLIEST_LOCAL, 2).read(3) == [[0, 1, 2]]


def test_kafkas_tools(history: Topic) -> None:
    try:
        tools = KafkaTools()
    except NoKafkaToolsError as error:
        pytest.skip(str(error))
    at = ("--bootstrap-server", history.servers, "--topic", history.name)
    times = {"earliest": 0, "earliest-local": 300, "latest-tiered": 299, "earliest-pending-upload": 300}
    for time, offset in times.items():
        assert tools.run("kafka-get-offsets", *at, "--time", time).split() == [f"history:0:{offset}"]
    limits = ("--max-messages", str(len(ALL)), "--timeout-ms", "30000")
    assert list(map(int, tools.run("kafka-console-consumer", *at, "--from-beginning", *limits).split())) == ALL
    assert f"{ENABLE}=true" in tools.run("kafka-configs", *at, "--describe")
    refused = tools.call("kafka-configs", *at, "--alter", "--add-config", f"{ENABLE}=false")
    assert refused.returncode and "It is invalid to disable remote storage" in refused.stdout + refused.stderr


def test_grpc_reads_both_tiers(local: LocalCluster, history: Topic) -> None:
    for broker in local.layout.brokers:  # those that do not lead forward the request
        with PlainClient(broker.address) as client:
            assert [each.value for each in client.read_all(history.name)] == list(map(value_of, ALL))


def test_klamms_commands_read_both_tiers(local: LocalCluster, history: Topic, tmp_path: Path) -> None:
    def klamm(*words: str) -> str:
        done = run_klamm(*words, "--bootstrap-servers", local.bootstrap_servers, is_known=True)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    assert list(map(int, klamm("consume", history.name, "--from-beginning", "--exit-at-end").split())) == ALL
    klamm("backup", str(tmp_path), "--topic", history.name)
    with LocalCluster(1, 1, combined=True) as other:  # it has no bucket
        command = ("restore", str(tmp_path), "--fewer-replicas", "--bootstrap-servers", other.bootstrap_servers)
        done = run_klamm(*command, is_known=True)
        assert done.returncode == 0, done.stdout + done.stderr
        assert topic_of(other, history.name).read(len(ALL)) == [ALL]


# --- changes -------------------------------------------------------------------------------------------------------


def test_delete_records_within_the_bucket_and_past_it(topic: Topic) -> None:
    with_history(topic)
    assert topic.delete_before(157) == 157 and topic.offsets(*EDGES, 0) == [157, 300, 299, 300, 350, 157]
    assert topic.fetch(156).error_code == ErrorCode.OFFSET_OUT_OF_RANGE and topic.read(193) == [ALL[157:]]
    assert topic.delete_before(100) == 157
    assert topic.delete_before(322) == 322 and topic.offsets(EARLIEST, EARLIEST_LOCAL, EARLIEST_PENDING) == [322] * 3
    assert topic.write(100).await_offset(EARLIEST_LOCAL, 400).read(128) == [list(range(322, 450))]
    assert topic.produce(bytes(record_batch(timestamps=YESTERDAY_MS))).log_start_offset == 322


def test_retention_deletes_from_the_bucket_by_size_and_by_time(topic: Topic) -> None:
    with_history(topic).change({"retention.bytes": "2000000"})
    assert topic.await_offset(EARLIEST, 100).read(250) == [ALL[100:]]
    topic.change({"retention.ms": "3600000"})
    assert topic.await_offset(EARLIEST, 350).offsets(EARLIEST_LOCAL, LATEST, 0) == [350, 350, -1]


def test_a_quiet_partition_leaves_the_disk(system: System, topic: Topic) -> None:
    topic.create({ENABLE: "true", "local.retention.ms": "100"}).write(10).await_offset(EARLIEST_LOCAL, 10)
    assert topic.offsets(EARLIEST, LATEST_TIERED, time_of(4)) == [0, 9, 4] and topic.read(10) == [ALL[:10]]
    assert isinstance(system, ApacheKafka) or topic.offsets(EARLIEST_PENDING) == [10]


def test_turning_it_on_off_and_on_again(topic: Topic) -> None:
    topic.create({"local.retention.bytes": "1"}).write(250).change({ENABLE: "true"})
    assert topic.await_offset(EARLIEST_LOCAL, 200).read(250) == [ALL[:250]]
    topic.change({ENABLE: "false", DELETE: "true"})
    assert topic.await_offset(EARLIEST, 200).write(100).offsets(*EDGES) == [200, 200, -1, -1, 350]
    topic.change({ENABLE: "true"})
    assert topic.await_offset(EARLIEST_LOCAL, 300).read(150) == [ALL[200:]]


@pytest.mark.parametrize("pause", [{COPY_DISABLE: "true"}, {"remote.copy.lag.ms": "172800000"}], ids=["off", "lag"])
def test_while_copying_pauses_the_history_stays(system: System, topic: Topic, pause: dict[str, str]) -> None:
    with_history(topic).change({**pause, "local.retention.bytes": "-2"})
    topic.write(2 * SEGMENT)
    with_history(topic_of(system, f"{topic.name}-later"))  # by then, the first would have been uploaded too
    assert topic.offsets(*EDGES) == [0, 300, 299, 300, 550] and topic.read(550) == [list(range(550))]
    topic.change({COPY_DISABLE: "false", "remote.copy.lag.ms": "0"})
    topic.await_offset(LATEST_TIERED, 499)


def test_a_topic_that_is_created_again_has_no_history(topic: Topic) -> None:
    admin = AdminClient({"bootstrap.servers": with_history(topic).servers})
    admin.delete_topics([topic.name])[topic.name].result(WAIT_S)
    wait_for(lambda: not topic.disk_bytes())
    assert topic.create().write(0).offsets(*EDGES) == [0, 0, -1, -1, 0]
    topic.produce(bytes(record_batch([b"-1"] * BATCH, timestamps=YESTERDAY_MS)))
    assert topic.write(200).await_offset(EARLIEST_LOCAL, 100).read(205) == [[-1] * BATCH + ALL[5:205]]


def test_new_leaders_serve_the_history_with_its_epochs(local: LocalCluster, topic: Topic) -> None:
    topic.create()
    epochs = []
    for end in (130, 260, 390):
        epochs.append(topic.write(130).list_offset(LATEST).leader_epoch)
        topic.await_offset(EARLIEST_LOCAL, end // SEGMENT * SEGMENT)
        leader = local.leader_of(topic.name)
        assert leader is not None
        local.restart(leader)
        assert served_offsets(topic.write(0).fetch(0, 1).records) == ALL[:BATCH]  # one fetch is enough
    topic.write(160).await_offset(EARLIEST_LOCAL, 500)
    assert [topic.end_of_epoch(each) for each in epochs] == list(zip(epochs, (130, 260, 390), strict=True))
    assert [topic.list_offset(each).leader_epoch for each in (EARLIEST, time_of(140))] == epochs[:2]
    diverging = topic.fetch(140, last_epoch=epochs[0]).diverging_epoch
    assert (diverging.epoch, diverging.end_offset) == (epochs[0], 130)
    assert topic.read(550) == [list(range(550))]


def test_a_bucket_that_takes_700_ms_a_call_serves_all_readers(tmp_path: Path, name: str) -> None:
    """Kafka gives up on each such read after 500 ms, and never delivers a record."""
    with running("garage", tmp_path) as server, slow_proxy(server.port) as proxy:
        settings = QUICK | server.settings() | {"remote.log.storage.endpoint": proxy.url}
        with LocalCluster(1, 1, settings=settings) as cluster:
            topic = with_history(topic_of(cluster, name))
            configure_group(topic.servers, name, {"share.auto.offset.reset": "earliest"})
            proxy.delay_s = 0.7
            cluster.restart(1)  # each time, it forgets what it has downloaded
            assert topic.write(0).offsets(time_of(120)) == [120] and topic.read(len(ALL)) == [ALL]
            cluster.restart(1)
            with closing(worker(topic.servers, name)) as member:
                assert sorted(accept(member, len(ALL))) == ALL
            cluster.restart(1)
            with PlainClient(cluster.bootstrap_servers) as client:
                assert len(client.read_all(name)) == len(ALL)
