"""`klamm migrate`, from another Klamm and from Apache Kafka. `migration_under_faults.py` adds load and crashes."""

import json
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from benchmarks.apache_kafka import ApacheKafka
from confluent_kafka.admin import AclBinding, AclOperation, AclPermissionType, ResourcePatternType, ResourceType
from contract.kafka_tools import NoKafkaToolsError
from harness.klamm_command import KLAMM
from harness.migration import COMPACTS_AT_ONCE, KafkaSide, migrate
from harness.samples import run_shell, sample
from harness.waiting import WAIT_MS, WAIT_S, wait_for
from klamm.client import Admin, ConfigResource, NewTopic, Producer, ShareConsumer, TopicPartition
from klamm.client.queue_settings import COPY_RECORD
from klamm.deploy.local import LocalCluster
from klamm.proto.access_control import AccessControlFilter
from klamm.proto.records.codec import build_batch, new_builder

pytestmark = pytest.mark.job("recovery")


type Migrate = Callable[..., "subprocess.CompletedProcess[str]"]
OPEN = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
}
SOURCE = {"log.retention.hours": "720", "log.cleaner.backoff.ms": "100"}
TEN = [(None, b"%d" % number) for number in range(10)]


def one_node(**settings: str) -> LocalCluster:
    return LocalCluster(1, 1, combined=True, spare=False, broker_config=OPEN | settings, controller_config=OPEN)


@pytest.fixture(scope="module")
def primary() -> Iterator[LocalCluster]:
    with one_node(**SOURCE) as cluster:
        yield cluster


@pytest.fixture(scope="module", params=["klamm", pytest.param("kafka", marks=pytest.mark.job("java"))])
def source(request: pytest.FixtureRequest) -> Iterator[KafkaSide]:
    if request.param == "klamm":
        yield KafkaSide(request.getfixturevalue("primary").kafka_bootstrap_servers)
        return
    try:
        kafka = ApacheKafka(1, starts_quickly=True, settings=SOURCE)
    except NoKafkaToolsError as error:
        pytest.skip(str(error))
    with closing(kafka):
        kafka.start()
        yield KafkaSide(kafka.servers)


@pytest.fixture(scope="module")
def target() -> Iterator[LocalCluster]:
    with one_node() as cluster:
        yield cluster


@pytest.fixture
def admin(target: LocalCluster) -> Iterator[Admin]:
    with Admin(bootstrap_servers=target.bootstrap_servers) as found:
        yield found


@pytest.fixture
def run(source: KafkaSide, target: LocalCluster, name: str) -> Migrate:
    """Runs a command for the topics whose names begin with the test's."""

    def command(word: str, *words: str, **options: Any) -> subprocess.CompletedProcess[str]:
        topics = (f"{name}*", "--quiet-seconds=0") if word == "promote" else ("--topic", f"{name}*")
        return migrate(word, *topics, *words, source=source.servers, target=target.bootstrap_servers, **options)

    return command


def states(run: Migrate) -> dict[str, str]:
    return {each["name"]: each["state"] for each in json.loads(run("status", "--json", exit_code=1).stdout)}


def test_records_keep_their_offsets_and_a_group_goes_on_at_its_next_one(
    source: KafkaSide, target: LocalCluster, admin: Admin, run: Migrate, name: str
) -> None:
    copy, trimmed, empty = KafkaSide(target.kafka_bootstrap_servers), f"{name}-trimmed", f"{name}-empty"
    source.create(name, 2, {"max.message.bytes": "3000000", "message.timestamp.type": "LogAppendTime"})
    shop = source.producer(transactional_id=name)
    shop.init_transactions(WAIT_S)
    for end in (shop.commit_transaction, shop.abort_transaction, None):
        shop.begin_transaction()
        source.write(name, TEN, shop)
        if end:
            end(WAIT_S)
    source.write(name, [(b"large", bytes(2_000_000))])
    for topic, start in ((trimmed, 4), (empty, 10)):
        source.create(topic)
        source.write(topic, TEN)
        source.trim(topic, start)
    source.commit(name, name, 7)

    planned = json.loads(run("plan", "--json").stdout)
    assert planned["topics"][0]["settings"]["retention.ms"] == str(720 * 3_600_000)
    assert (planned["groups"], name in admin.list_topics()) == ([name], False)
    run("copy", "--once")
    run("verify")
    for topic, level in ((name, "read_committed"), (name, "read_uncommitted"), (trimmed, "read_committed")):
        assert copy.read(topic, 0, level) == source.read(topic, 0, level) != []
    [(offset, metadata, epoch)] = admin.list_consumer_group_offsets(name).values()
    assert (offset, metadata.rstrip("\0"), epoch) == (7, "a note", None)  # confluent-kafka has appended a NUL
    with pytest.raises(AssertionError, match="POLICY_VIOLATION"):
        copy.write(name, TEN)
    assert "open transaction" in run("promote", exit_code=1).stderr

    shop.commit_transaction(WAIT_S)
    wait_for(lambda: len(source.read(name)) == 21)
    run("promote")
    assert json.loads(run("promote", "--json").stdout)["promoted_before"] == [name, empty, trimmed]
    with closing(copy.consumer(name)) as consumer:
        consumer.subscribe([name])
        found = consumer.poll(WAIT_S)
        while found is not None and found.error():  # the other partition has no offset
            found = consumer.poll(WAIT_S)
        assert found is not None and found.offset() == 7
    for topic, first in ((name, 34), (empty, 10)):
        copy.write(topic, TEN)
        assert [each[0] for each in copy.read(topic)[-10:]] == list(range(first, first + 10))
    run("verify")
    run("status")
    source.write(trimmed, TEN)  # a forgotten producer
    assert trimmed in run("status", exit_code=1).stderr


@pytest.mark.parametrize(
    "kind", ["record", "key", "end", "start", "setting", "behind", "ahead", "acl", "new-acl", "topic"]
)
def test_verify_finds_a_planted_difference(source: KafkaSide, admin: Admin, run: Migrate, name: str, kind: str) -> None:
    partition = TopicPartition(name, 0)
    source.create(name, settings={"cleanup.policy": "compact" if kind == "key" else "delete"})
    source.write(name, [(b"a", b"1"), (b"b", b"2")])
    source.commit(name, name, 1)
    rule = (
        ResourceType.TOPIC,
        name,
        ResourcePatternType.LITERAL,
        "User:ann",
        "*",
        AclOperation.READ,
        AclPermissionType.ALLOW,
    )
    for future in source.admin.create_acls([AclBinding(*rule)]).values():
        future.result(WAIT_S)
    run("copy", "--once")
    run("verify")

    def write_another_record() -> None:
        source.write(name, [(b"a", b"3")])
        builder = new_builder(1000)
        builder.append(0, 1, b"a", b"4", [])
        batch = (2).to_bytes(8) + build_batch(builder, 0)[8:]
        assert admin.append_copy(partition, admin.describe_topics([name])[0].topic_id, 2, batch) == 3

    plant: dict[str, Callable[[], object]] = {
        "record": write_another_record,
        "key": write_another_record,
        "end": partial(source.write, name, [(b"a", b"3")]),
        "start": partial(admin.delete_records, {partition: 1}),
        "setting": partial(admin.alter_configs, [ConfigResource("topic", name, {"retention.ms": "1000"})]),
        "behind": partial(admin.alter_consumer_group_offsets, name, {partition: 0}),
        "ahead": partial(admin.alter_consumer_group_offsets, name, {partition: 2}),
        "acl": partial(admin.delete_acls, [AccessControlFilter(name=name)]),
        "new-acl": lambda: admin.create_acls(
            [replace(admin.describe_acls(AccessControlFilter(name=name))[0], principal="User:eve")]
        ),
        "topic": partial(source.create, f"{name}-new"),
    }
    plant[kind]()
    found = json.loads(run("verify", "--json", exit_code=1).stdout)
    [line] = found["differences"] + found["changes"] if kind != "end" else found["differences"][-1:]
    assert name in line
    if kind == "ahead":
        run("promote", exit_code=1)
        run("promote", "--keep-changes")


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_promote_waits_for_a_group_that_has_never_committed(
    source: KafkaSide, admin: Admin, run: Migrate, name: str, protocol: str
) -> None:
    """Its first commit would stay at the source, and on Klamm it would repeat or skip records."""
    source.create(name)
    source.write(name, TEN)
    run("copy", "--once")
    with closing(source.consumer(name, group_protocol=protocol, auto_offset_reset="earliest")) as consumer:
        consumer.subscribe([name])
        assert len(consumer.consume(3, WAIT_S)) == 3
        assert f"group {name}" in run("promote", exit_code=1).stderr
        consumer.commit(asynchronous=False)
    run("promote")
    assert [each.offset for each in admin.list_consumer_group_offsets(name).values()] == [3]


def test_a_deleted_group_is_followed(source: KafkaSide, admin: Admin, run: Migrate, name: str) -> None:
    source.create(name)
    source.commit(name, name, 0)
    run("copy", "--once")
    assert admin.list_consumer_group_offsets(name)
    source.admin.delete_consumer_groups([name])[name].result(WAIT_S)
    run("copy", "--once")
    assert not admin.list_consumer_group_offsets(name)


def test_a_setting_that_is_left_out_for_its_unknown_author_is_only_a_warning(
    source: KafkaSide, admin: Admin, run: Migrate, name: str
) -> None:
    source.create(name)
    source.commit(name, name, 0)
    source.set(name, COPY_RECORD, "true", kind="group")
    run("copy", "--once")
    [[setting]] = admin.describe_configs([ConfigResource("group", name, {COPY_RECORD: None})]).values()
    assert bool(json.loads(run("verify", "--json").stdout)["warnings"]) == (setting.value == "false")
    run("promote")


def test_a_missed_tombstone_stops_only_its_topic_until_it_is_copied_again(
    source: KafkaSide, target: LocalCluster, run: Migrate, name: str
) -> None:
    kept = f"{name}-kept"
    for topic in (name, kept):
        source.create(topic, settings=COMPACTS_AT_ONCE)
    source.write(name, [(b"gone", b"1"), (b"stays", b"1")])
    run("copy", "--once")
    source.write(name, [(b"gone", None)])

    def is_compacted() -> bool:
        for topic in (name, kept):
            source.write(topic, [(b"filler", b"1")], producer)
        return b"gone" not in {each[2] for each in source.read(name)} and source.read(kept)[0][0] > 0

    producer = source.producer()
    wait_for(is_compacted)
    assert f"--again {name}" in run("copy", "--once", exit_code=1).stderr
    assert states(run) == {name: "stopped", kept: "no copier"}
    run("promote", exit_code=1)
    run("copy", "--once", "--again", name)
    run("verify")
    assert {each[2] for each in KafkaSide(target.kafka_bootstrap_servers).read(name)} == {b"stays", b"filler"}


def test_mistakes_of_the_source_are_not_followed(source: KafkaSide, admin: Admin, run: Migrate, name: str) -> None:
    deleted, recreated, overtaken, taken = topics = [f"{name}-{each}" for each in "abcd"]
    admin.create_topics([NewTopic(taken)])
    for topic in topics:
        source.create(topic)
        source.write(topic, TEN)
    run("copy", "--once", exit_code=1)
    for future in source.admin.delete_topics([deleted, recreated]).values():
        future.result(WAIT_S)
    wait_for(lambda: recreated not in source.admin.list_topics(timeout=WAIT_S).topics)
    source.create(recreated)
    for topic in (recreated, recreated, overtaken):
        source.write(topic, TEN)
    source.trim(overtaken, 15)
    run("copy", "--once", exit_code=1)
    run("copy", "--once", "--again", taken, exit_code=2)
    found = {
        each["name"]: (each["state"], each["lost"]) for each in json.loads(run("status", "--json", exit_code=1).stdout)
    }
    assert found == {**dict.fromkeys(topics, ("stopped", 0)), overtaken: ("no copier", 5)}
    bounds = [admin.list_offsets({(topic, 0): which for topic in topics}) for which in (-2, -1)]
    starts, ends = ([each[TopicPartition(topic, 0)].offset for topic in topics] for each in bounds)  # type: ignore[union-attr]
    assert (starts, ends) == ([0, 0, 15, 0], [10, 10, 20, 0])


def test_a_standby_follows_and_takes_over_with_its_queues(
    primary: LocalCluster, target: LocalCluster, admin: Admin, name: str, tmp_path: Path
) -> None:
    source, servers = KafkaSide(primary.kafka_bootstrap_servers), {"bootstrap_servers": primary.bootstrap_servers}
    chosen, variables = f"--topic '{name}*'", {"KLAMM_BOOTSTRAP_SERVERS": target.bootstrap_servers}
    (tmp_path / "primary.properties").write_text(f"bootstrap.servers={source.servers}\n")
    with Admin(**servers) as theirs, Producer(**servers) as producer:
        theirs.ensure_queue(name, partitions=1, dead_letter_topic=f"dlq.{name}")
        producer.send(name, b"done").get()
        with ShareConsumer(name, group_id=name, **servers) as jobs:
            job = jobs.poll(WAIT_MS)
            assert job is not None
            job.accept().get()
        producer.send(name, b"later", delay=3600).get()
    with ExitStack() as stack:
        command = sample("standby-copy", {"klamm": f"exec {KLAMM}", "copy": f"copy {chosen} -t 'dlq.{name}'"})
        copier = stack.enter_context(subprocess.Popen(["bash", "-c", command], cwd=tmp_path, env=variables))
        stack.callback(copier.kill)
        shop = source.producer(transactional_id=name)
        shop.init_transactions(WAIT_S)
        shop.begin_transaction()
        source.write(name, [(None, b"open")], shop)
        source.write(name, [(None, b"behind it")])
        run_shell(
            f"until klamm migrate verify {chosen} --from {source.servers}; do sleep 0.2; done", tmp_path, variables
        )
        run_shell(sample("standby-status", {"status": f"status {chosen}"}), tmp_path, variables)
    assert "Aborted" in run_shell(sample("standby-promote", {"'*'": f"'*{name}*'"}), tmp_path, variables)
    shop.abort_transaction(WAIT_S)
    assert [each[3] for each in KafkaSide(target.kafka_bootstrap_servers).read(name)] == [b"done", b"behind it"]
    assert admin.list_share_group_offsets(name)[TopicPartition(name, 0)].start_offset == 1
    assert admin.count_scheduled([name]) == 1
    with Producer(bootstrap_servers=target.bootstrap_servers) as producer:
        producer.send(name, b"soon", delay=0.1).get()
    wait_for(lambda: KafkaSide(target.kafka_bootstrap_servers).read(name)[-1][3] == b"soon")


def test_the_three_commands_at_the_top_of_the_page(
    source: KafkaSide, target: LocalCluster, name: str, tmp_path: Path
) -> None:
    source.create(name)
    source.write(name, TEN)
    own = {"kafka1:9092": source.servers, "plan": f"plan -t {name}", "copy": f"copy -t {name}", "'*'": name}
    run_shell(sample("migration-at-once", own), tmp_path, {"KLAMM_BOOTSTRAP_SERVERS": target.bootstrap_servers})
    copy = KafkaSide(target.kafka_bootstrap_servers)
    copy.write(name, TEN)
    assert copy.read(name)[:10] == source.read(name)


def test_a_wrong_address_or_name_gets_a_clear_error(source: KafkaSide, target: LocalCluster, run: Migrate) -> None:
    assert "matches no topic" in run("plan", exit_code=2).stderr
    for servers in (target.bootstrap_servers, "127.0.0.1:1"):
        assert servers in migrate("plan", source=servers, target=target.bootstrap_servers, exit_code=1).stderr
    assert "--from" in migrate("plan", source=None, target=target.bootstrap_servers, exit_code=2).stderr
