"""What the checks before writing and deleting do for a user who lacks a permission that they rely on."""

import json
import uuid

import pyarrow as pa
import pytest
from harness.klamm_command import run_klamm
from harness.least_permissions import RequiredPermission, User
from harness.waiting import wait_for
from klamm.client import Admin, KafkaError, NewTopic, Producer, TopicPartition
from klamm.tables import write

KEYS = [f"customer-{number}" for number in range(30)]


@pytest.fixture
def admin(secure_node):
    with Admin(**secure_node.client_settings("klamm", "admin")) as admin:
        yield admin


@pytest.fixture
def topic(secure_node, admin):
    """A compacted topic whose keys were placed as confluent-kafka does."""
    name = f"customers-{uuid.uuid4().hex[:8]}"
    admin.create_topics([NewTopic(name, 3, -1, {}, {"cleanup.policy": "compact"})])
    with Producer(**secure_node.client_settings("klamm", "admin"), partitioner="consistent_random") as producer:
        for delivery in [producer.send(name, b"street", key.encode()) for key in KEYS]:
            delivery.get()
    return name


@pytest.fixture
def user_with(secure_node, topic, tmp_path):
    return lambda *operations: User(
        secure_node, tmp_path, [RequiredPermission(operation, "topic", topic) for operation in operations]
    )


def run(user, command, records=()):
    lines = "".join(f"{json.dumps(record)}\n" for record in records)
    result = run_klamm(*command.split(), answer=lines, environment=user.environment, is_known=True)
    return result.returncode, " ".join(result.stderr.split())


def test_tombstones_are_checked_for_a_user_who_may_read_records_but_no_settings(topic, user_with):
    user = user_with("Read", "Write")
    records = [{"key": key, "value": "lane"} for key in KEYS[:2]] + [{"key": KEYS[2], "value": None}]
    tombstones = pa.table({"_key": KEYS, "_deleted": [True] * len(KEYS)})
    with pytest.raises(KafkaError, match='partitioner="consistent_random"'):
        write(topic, tombstones, registry_url="", **user.settings)
    code, errors = run(user, f"produce {topic} --json", records)
    assert code == 1 and "line 3" in errors and "--partitioner consistent_random" in errors
    assert "Wrote 2 records" in errors
    assert write(topic, pa.table({"_key": ["ann"], "street": ["lane"]}), registry_url="", **user.settings) == 1


@pytest.mark.parametrize("operations", [("Write",), ("Write", "DescribeConfigs")])
def test_produce_says_once_that_it_could_not_check_tombstones(topic, user_with, operations):
    user = user_with(*operations)
    tombstones = [{"key": key, "value": None} for key in KEYS]
    code, errors = run(user, f"produce {topic} --json", tombstones)
    assert code == 0 and errors.count("could not check") == 1 and "Read" in errors and "--partitioner" in errors
    assert "Wrote 30 records" in errors
    for options, records in [("--partitioner consistent_random", tombstones), ("", [{"key": "ann", "value": "lane"}])]:
        code, errors = run(user, f"produce {topic} --json {options}", records)
        assert code == 0 and "could not check" not in errors
    assert write(topic, pa.table({"_key": ["ann"], "_deleted": [True]}), registry_url="", **user.settings) == 1


@pytest.mark.parametrize("operations", [("Write",), ("Write", "Read"), ("Write", "DescribeConfigs")])
def test_the_producer_checks_tombstones_only_with_both_permissions(topic, user_with, operations):
    with Producer(**user_with(*operations).settings) as producer:
        assert producer.send(topic, None, b"ann").get().offset > 0
    settings = user_with("Write", "Read", "DescribeConfigs").settings
    with Producer(**settings) as producer, pytest.raises(KafkaError, match='partitioner="consistent_random"'):
        producer.send(topic, None, b"ann")


def test_write_does_the_same_through_kafkas_protocol(secure_node, topic, user_with):
    def write_tombstones(*operations):
        kafka = secure_node.client_settings("confluent-kafka", user_with(*operations).name)
        return write(topic, pa.table({"_key": ["ann"], "_deleted": [True]}), registry_url="", kafka=kafka)

    with pytest.raises(KafkaError, match='partitioner="consistent_random"'):
        write_tombstones("Read", "Write")
    assert write_tombstones("Write") == 1


@pytest.mark.parametrize("acks", ["all", "1"])
def test_produce_finds_the_line_that_a_broker_refuses(topic, admin, user_with, acks):
    partition = TopicPartition(topic, 0)
    before = admin.list_offsets({partition: -1})[partition].offset
    records = [{"key": None if number == 1500 else str(number), "value": "x" * 60} for number in range(1, 3001)]
    code, errors = run(user_with("Write"), f"produce {topic} --json --partition 0 --acks {acks}", records)
    assert code == 1 and "line 1500: " in errors and "Lines 1 to 1499 are stored, and no later" in errors
    assert admin.list_offsets({partition: -1})[partition].offset == before + 1499


def test_produce_names_the_line_that_fails_its_transaction(secure_node, topic, tmp_path):
    permissions = [RequiredPermission("Write", "topic", topic), RequiredPermission("Write", "transactional id", "*")]
    records = [{"key": None if number == 1500 else str(number), "value": "x" * 60} for number in range(1, 3001)]
    command = f"produce {topic} --json --partitioner consistent_random --transactional"
    code, errors = run(User(secure_node, tmp_path, permissions), command, records)
    assert code == 1 and "line 1500: " in errors and "no line was written" in errors


def test_produce_says_once_that_it_could_not_check_timestamps(topic, user_with):
    records = [{"key": key, "value": "lane", "timestamp": 1000} for key in KEYS]
    command = f"produce {topic} --json --partitioner consistent_random"
    code, errors = run(user_with("Write"), command, records)
    assert code == 0 and errors.count("could not check") == 1 and "DescribeConfigs" in errors
    code, errors = run(user_with("Write", "DescribeConfigs"), command, records)
    assert code == 0 and "could not check" not in errors


def test_partitions_are_added_only_by_force_if_the_topic_may_be_compacted(admin, topic, user_with):
    user = user_with("Alter")
    code, errors = run(user, f"topics alter {topic} --partitions 4")
    assert code == 1 and "DescribeConfigs" in errors and "--force" in errors
    assert len(admin.describe_topics([topic])[0].partitions) == 3
    assert run(user, f"topics alter {topic} --partitions 4 --force")[0] == 0


def test_deleting_empty_groups_says_how_many_are_gone_despite_a_refusal(secure_node, admin, topic, tmp_path):
    mine, other = groups = [f"{topic}-mine", f"{topic}-other"]
    for group in groups:
        admin.alter_consumer_group_offsets(group, {TopicPartition(topic, 0): 1})
    wait_for(lambda: set(groups) <= {group.group_id for group in admin.list_consumer_groups(empty_for_ms=1)})
    permissions = [RequiredPermission("Delete", "group", mine), RequiredPermission("Describe", "group", other)]
    code, errors = run(User(secure_node, tmp_path, permissions), "groups delete --empty-for 1ms --yes")
    assert code == 1 and other in errors and "deleted so far: 1" in errors
    assert {group.group_id for group in admin.list_consumer_groups()} & set(groups) == {other}
