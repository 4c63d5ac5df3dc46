"""Each program works with exactly the permissions that the access guide gives it, and refusals name what is missing.

The rows for Django are tested in tasks/test_django.py, which has the environment for it.
"""

import re
import signal
from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any

import dramatiq
import pyarrow as pa
import pytest
from harness.console_browser import browser
from harness.klamm_command import run_klamm
from harness.least_permissions import RequiredPermission, User, documented_permissions
from harness.shared_clusters import new_secure_node
from harness.waiting import wait_for
from klamm.client import (
    Admin,
    AsyncAdmin,
    Consumer,
    ConsumerRecord,
    KafkaError,
    NewTopic,
    Producer,
    ShareConsumer,
    TopicPartition,
)
from klamm.client.admin.security import ClientQuota
from klamm.client.environment import choose_for_tests
from klamm.client.structs import LATEST
from klamm.console.visitors import Visitors
from klamm.deploy.local import LocalCluster
from klamm.proto.broker_pb2 import DeleteTopicsRequest
from klamm.tables import scan, sink, write
from klamm.tasks.dramatiq import KlammBroker

ORDERS = TopicPartition("orders", 0)
type NewUser = Callable[..., User]


@pytest.fixture(scope="module")
def admin(secure_node: LocalCluster) -> Iterator[Admin]:
    """The super user, who has created two orders, a group with an offset, a quota and a queue."""
    settings = secure_node.client_settings("klamm", "admin")
    with Admin(**settings) as admin, Producer(**settings) as producer:
        admin.create_topics([NewTopic(name, 1) for name in ("orders", "invoices", "orders.dead")])
        for value in (b'{"item": "gold"}', b'{"item": "tea"}'):
            producer.send("orders", value).get()
        admin.alter_consumer_group_offsets("audit", {ORDERS: 1})
        admin.alter_client_quotas([ClientQuota({"user": "app"}, {"producer_byte_rate": 1e6})])
        admin.ensure_queue("mails", partitions=1, backoff_ms=100, max_backoff_ms=100)
        yield admin


@pytest.fixture
def new_user(secure_node: LocalCluster, admin: Admin, tmp_path: Path) -> NewUser:
    """Creates the user for a row of the guide. `without` leaves out an operation, or all permissions on a name."""

    def create(program: str, without: str = "") -> User:
        return User(
            secure_node,
            tmp_path,
            [permission for permission in documented_permissions(program) if without not in permission],
        )

    return create


def klamm_as(user: User, command: str, exit_code: int = 0) -> str:
    """Runs the `klamm` command, and returns its output as one line."""
    result = run_klamm(*command.split(), folder=user.file.parent, environment=user.environment, is_known=True)
    output = " ".join((result.stdout + result.stderr).split())
    assert result.returncode == exit_code, output
    return output


def test_a_service(secure_node: LocalCluster, admin: Admin, new_user: NewUser) -> None:
    settings = new_user("A service").settings
    orders = Consumer(
        "orders", group_id="billing", auto_offset_reset="earliest", isolation_level="read_committed", **settings
    )
    invoices = Producer(transactional_id="billing-1", **settings)

    def bill(record: ConsumerRecord) -> None:
        if b"gold" in record.value:
            raise ValueError("no price")
        invoices.send("invoices", record.value)
        signal.raise_signal(signal.SIGTERM)

    with orders, invoices:
        orders.run(bill, invoices, dead_letter_topic="orders.dead", attempts=1)

    wait_for(lambda: admin.list_consumer_group_offsets("billing").get(ORDERS, (0,))[0] == 2)
    owner = secure_node.client_settings("klamm", "admin")
    wait_for(lambda: items("invoices", **owner) == ["tea"])
    wait_for(lambda: items("orders.dead", **owner) == ["gold"])


def items(topic: str, **settings: Any) -> list[str]:
    return [row["item"] for row in pa.table(scan(topic, **settings)).to_pylist()]


def test_the_status_does_not_take_a_missing_permission_for_lost_controllers(
    secure_node: LocalCluster, tmp_path: Path
) -> None:
    user = User(secure_node, tmp_path, [])
    output = klamm_as(user, "status", exit_code=1)
    assert "Describe on the cluster" in output and "no active controller" not in output
    secure_node.allow(user.name, "describe")
    klamm_as(user, "status --wait")


def test_monitoring_with_the_status(new_user: NewUser) -> None:
    output = klamm_as(new_user("Monitoring with the status"), "status")
    assert "healthy" in output and "orders" not in output


def test_no_broker_may_stop_on_the_word_of_a_user_who_cannot_see_all_topics(
    secure_node: LocalCluster, admin: Admin, tmp_path: Path
) -> None:
    user = User(secure_node, tmp_path, [])
    output = klamm_as(user, "broker may-stop 1", exit_code=1)
    assert "Describe on the cluster" in output and "no active controller" not in output
    secure_node.allow(user.name, "describe")
    output = klamm_as(user, "broker may-stop 1", exit_code=1)
    assert "Describe and DescribeConfigs on all topics" in output and "orders" not in output


def test_setting_up_a_queue(secure_node: LocalCluster, admin: Admin, new_user: NewUser) -> None:
    user = new_user("Setting up a queue", without="jobs.ladder")
    output = klamm_as(user, "queues setup jobs", exit_code=1)
    assert f"User:{user.name} needs" in output and "Create and Describe on jobs.delayed and jobs.ladder" in output
    klamm_as(user, "queues setup jobs --no-delays")
    secure_node.allow(user.name, "read", topic="orders")
    output = klamm_as(user, "queues setup jobs --topic orders --no-delays")
    assert f"User:{user.name} needs Write on the topic orders" in output
    admin.delete_consumer_groups(["jobs"])
    admin.delete_topics(["jobs", "dlq.jobs"])

    klamm_as(new_user("Setting up a queue"), "queues setup jobs")
    assert {"jobs", "jobs.delayed", "jobs.ladder", "dlq.jobs"} <= {topic.name for topic in admin.describe_topics()}


def test_the_advice_for_a_refused_delay_repairs_the_queue(
    secure_node: LocalCluster, admin: Admin, tmp_path: Path
) -> None:
    admin.create_topics([NewTopic("labels", 1)])
    admin.ensure_delays("labels")
    reader = User(secure_node, tmp_path, [])
    writer = User(secure_node, tmp_path, [])
    for user in (reader, writer):
        secure_node.allow(user.name, "all", group="labels")
        secure_node.allow(user.name, "read", topic="labels")
    secure_node.allow(writer.name, "write", topic="labels")
    with Admin(**reader.settings) as readers_admin:
        readers_admin.ensure_queue("labels", dead_letter_topic="", backoff_ms=100)
    with Producer(**writer.settings) as producer:
        producer.send("labels", b"parcel").get()

    with ShareConsumer("labels", group_id="labels", **reader.settings) as queue:
        jobs = iter(queue)
        with pytest.raises(KafkaError) as refusal:
            next(jobs).release(delay=3600).get()
        assert f"User:{reader.name} needs Write on the topic labels" in str(refusal.value)
        for command in re.findall("`klamm (.+?)`", str(refusal.value)):
            klamm_as(writer, command)
        next(jobs).release(delay=3600).get()
    admin.delete_consumer_groups(["labels"])
    admin.delete_topics(["labels", "labels.delayed", "labels.ladder"])


@pytest.mark.parametrize(("without", "expected_runs"), [("", 2), ("Write", 1)])
def test_dramatiq(admin: Admin, new_user: NewUser, without: str, expected_runs: int, caplog: Any) -> None:
    user = new_user("A Dramatiq worker", without)
    choose_for_tests(user.settings["bootstrap_servers"])
    broker = KlammBroker(**user.settings)
    sender = KlammBroker(**new_user("Sending to Dramatiq").settings)
    dead_letters_before = admin.count_dead_letters("mails")
    runs = []

    @dramatiq.actor(broker=broker, queue_name="mails", max_retries=1, min_backoff=10, max_backoff=20)
    def fail() -> None:
        runs.append(True)
        raise ConnectionError("the mail server is down")

    worker = dramatiq.Worker(broker, worker_threads=1, worker_timeout=50)
    with closing(broker), closing(sender):
        sender.enqueue(fail.message(), delay=10)
        worker.start()
        try:
            wait_for(lambda: admin.count_dead_letters("mails") == dead_letters_before + 1)
        finally:
            worker.stop()
    assert len(runs) == expected_runs
    assert (f"mails: User:{user.name} needs Write" in caplog.text) == bool(without)


def test_sending_dead_letters_back(secure_node: LocalCluster, admin: Admin, new_user: NewUser) -> None:
    owner = secure_node.client_settings("klamm", "admin")
    admin.ensure_queue("parcels", partitions=1, dead_letter_topic="dlq.parcels")
    with Producer(**owner) as producer, ShareConsumer("parcels", group_id="parcels", **owner) as queue:
        producer.send("parcels", b'{"item": "vase"}').get()
        next(iter(queue)).reject().get()
    wait_for(lambda: admin.count_dead_letters("parcels") == 1)

    user = new_user("Sending dead letters back", without="klamm-sent-back.parcels")
    secure_node.allow(user.name, "all", group="*", transactional_id="*")
    assert "an ACL for * counts only" in klamm_as(user, "queues send-back parcels --execute", exit_code=1)
    sent = klamm_as(new_user("Sending dead letters back"), "queues send-back parcels --execute")
    assert "Only the groups that you may describe were checked" in sent
    wait_for(lambda: items("parcels", **owner) == ["vase", "vase"])


def test_scan(new_user: NewUser) -> None:
    assert items("orders", **new_user("scan").settings) == ["gold", "tea"]


def test_refused_writes_with_a_kafka_client(secure_node: LocalCluster, new_user: NewUser) -> None:
    user = new_user("scan")
    kafka = secure_node.client_settings("confluent-kafka", user.name)
    rows = pa.table({"item": ["salt"]})
    with pytest.raises(KafkaError, match=f"User:{user.name} needs Write on the topic"):
        write("orders", rows, format="json", kafka=kafka)
    with pytest.raises(KafkaError, match=f"User:{user.name} needs Write on the transactional id import"):
        write("orders", rows, format="json", kafka=kafka, transactional_id="import")


def test_the_sink(secure_node: LocalCluster, admin: Admin, new_user: NewUser, tmp_path: Path) -> None:
    user = new_user("The sink", without="DescribeConfigs")
    for settings in (user.settings, {"kafka": secure_node.client_settings("confluent-kafka", user.name)}):
        with pytest.raises(KafkaError, match=f"User:{user.name} needs DescribeConfigs on the topic orders"):
            sink("orders", tmp_path / "refused", until_end=True, **settings)

    sink("orders", tmp_path / "lake", until_end=True, **new_user("The sink").settings)
    [group] = [group.group_id for group in admin.list_consumer_groups() if group.group_id.startswith("klamm-sink-")]
    assert admin.list_consumer_group_offsets(group)[ORDERS].offset == 2


def test_a_backup_and_a_restore(secure_node: LocalCluster, admin: Admin, new_user: NewUser) -> None:
    owner = secure_node.client_settings("klamm", "admin")
    admin.create_topics([NewTopic("stock", 1)])
    with Producer(**owner) as producer:
        producer.send("stock", b'{"item": "milk"}').get()
    admin.alter_consumer_group_offsets("stocktaking", {("stock", 0): 1})

    assert " needs " not in klamm_as(new_user("A backup"), "backup saved")
    admin.delete_topics(["stock"])
    klamm_as(new_user("Restoring single topics"), "restore saved --topic stock")
    assert items("stock", **owner) == ["milk"]
    assert admin.list_consumer_group_offsets("stocktaking")["stock", 0].offset == 1


def test_a_standby(admin: Admin, new_user: NewUser, tmp_path: Path) -> None:
    reader = new_user("The copier, on the primary")
    with new_secure_node() as standby, Admin(**standby.client_settings("klamm", "admin")) as standby_admin:
        copier = User(standby, tmp_path, documented_permissions("The copier, on the standby"))
        admin.alter_consumer_group_offsets("retired", {ORDERS: 1})
        klamm_as(copier, f"migrate copy --once --from-config {reader.kafka_file}")
        admin.delete_consumer_groups(["retired"])
        klamm_as(copier, f"migrate copy --once --from-config {reader.kafka_file}")
        assert not standby_admin.list_consumer_group_offsets("retired")

        monitor = User(standby, tmp_path, documented_permissions("Monitoring a standby"))
        output = klamm_as(monitor, "migrate status", exit_code=1)  # because the copier has ended
        assert "orders" in output and "User:" not in output
        nobody = User(standby, tmp_path, [])
        assert f"User:{nobody.name} needs Describe on the group klamm-migrate" in klamm_as(nobody, "migrate status", 1)
        limited = new_user("The copier, on the primary", without="cluster")
        output = klamm_as(copier, f"migrate copy --once --from-config {limited.kafka_file}", exit_code=2)
        assert f"User:{limited.name} needs Describe on the cluster" in output

        klamm_as(copier, "migrate promote --force * --yes")
        assert items("orders", **standby.client_settings("klamm", "admin")) == ["gold", "tea"]
        assert standby_admin.list_consumer_group_offsets("audit")[ORDERS].offset == 1
        assert standby_admin.describe_client_quotas() == admin.describe_client_quotas()
        assert standby_admin.describe_topics(["mails.delayed"])[0].delays_for


async def test_the_console(new_user: NewUser) -> None:
    user = new_user("Viewing all of the console")
    pages = {
        "/topics": "orders",
        "/topics/orders": "retention.ms",
        "/topics/orders/messages": "gold",
        "/groups": "audit",
        "/groups/audit": "orders",
        "/queues/mails": "dlq.mails",
        "/brokers": "127.0.0.1:",
        "/clients": user.name,
        "/transactions": "Transactions",
        "/settings": "Settings",
        "/access": "producer_byte_rate",
    }

    visitors = Visitors(user.settings, None, with_login=True)
    try:
        async with browser(visitors) as client:
            await client.post("/login", data={"user": user.name, "password": user.password})
            for path, expected in pages.items():
                response = await client.get(path)
                assert response.status_code == 200 and expected in response.text, path
                assert "you need the permission" not in response.text, path
    finally:
        await visitors.close()


@pytest.fixture(scope="module")
def observer(secure_node: LocalCluster, admin: Admin, tmp_path_factory: pytest.TempPathFactory) -> User:
    """May describe the topic orders and the group audit, and write invoices."""
    permissions = [RequiredPermission("Describe", "topic", "orders"), RequiredPermission("Describe", "group", "audit")]
    return User(
        secure_node,
        tmp_path_factory.mktemp("observer"),
        [*permissions, RequiredPermission("Write", "topic", "invoices")],
    )


def first_record(consumer: Consumer, topic: str) -> None:
    consumer.subscribe([topic])
    wait_for(lambda: consumer.poll(100))


HIDDEN = TopicPartition("mails", 0)
MEMBER = partial(Consumer, group_id="audit")


@pytest.mark.parametrize(
    ("client_class", "call", "permission"),
    [
        (Producer, lambda client: client.send("orders", b"").get(), "Write on the topic orders"),
        (Producer, lambda client: client.send("mails", b"").get(), "Describe on the topic mails"),
        (Producer, lambda client: client.send("mails", b"", delay=1).get(), "Describe on the topic mails"),
        (partial(Producer, transactional_id="x"), Producer.init_transactions, "Describe on the transactional id x"),
        (Consumer, lambda client: first_record(client, "orders"), "Read on the topic orders"),
        (Consumer, lambda client: first_record(client, "mails"), "Describe on the topic mails"),
        (Consumer, lambda client: client.end_offsets([HIDDEN]), "Describe on the topic mails"),
        (MEMBER, lambda client: first_record(client, "orders"), "Read on the group audit"),
        (MEMBER, lambda client: client.commit({ORDERS: 1}), "Read on the group audit"),
        (MEMBER, lambda client: client.committed(HIDDEN), "Describe on the topic mails"),
        (Admin, lambda client: client.list_offsets({HIDDEN: LATEST}), "Describe on the topic mails"),
        (Admin, lambda client: client.delete_records({ORDERS: 1}), "Delete on the topic orders"),
        (Admin, lambda client: client.delete_records({HIDDEN: 1}), "Describe on the topic mails"),
        (Admin, lambda client: client.describe_producers([ORDERS]), "Read on the topic orders"),
        (Admin, lambda client: client.describe_producers([HIDDEN]), "Describe on the topic mails"),
    ],
)
def test_the_sdk_names_the_missing_permission(observer: User, client_class: Any, call: Any, permission: str) -> None:
    refused = pytest.raises(KafkaError, match=f"User:{observer.name} needs {permission}")
    with refused, client_class(**observer.settings) as client:
        call(client)


@pytest.mark.parametrize(
    ("command", "permission"),
    [
        ("topics create new", "Create on the topic new"),
        ("topics delete orders --yes", "Delete on the topic orders"),
        ("topics describe mails", "Describe on the topic mails"),
        ("consume mails --exit-at-end", "Describe on the topic mails"),
        ("consume orders --from-beginning --exit-at-end", "Read on the topic orders"),
        ("groups describe billing", "Describe on the group billing"),
        ("groups delete audit --yes", "Delete on the group audit"),
        ("queues describe mails", "Describe on the group mails"),
        ("sink mails lake", "Describe on the topic mails"),
        ("acls list", "Describe on the cluster"),
        ("quotas set --user app producer_byte_rate=1MB", "AlterConfigs on the cluster"),
    ],
)
def test_commands_name_the_missing_permission(observer: User, command: str, permission: str) -> None:
    assert f"User:{observer.name} needs {permission}" in klamm_as(observer, command, exit_code=1)


async def test_a_refusal_does_not_reveal_the_name_behind_an_id(admin: Admin, observer: User) -> None:
    [topic] = admin.describe_topics(["mails"])
    request = DeleteTopicsRequest(command={"topics": [{"topic_id": topic.topic_id.bytes}, {"name": "mails"}]})

    async with AsyncAdmin(**observer.settings) as client:
        response = await client._call("DeleteTopics", request, None)
    by_id, by_name = response.result.topics
    assert f"User:{observer.name} needs Delete" in by_id.error_message and "mails" not in str(by_id)
    assert by_name.error_message == f"User:{observer.name} needs Delete on the topic mails"
