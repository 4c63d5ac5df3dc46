"""A tombstone stays until the groups of its partition have read it."""

import re
import time
from collections.abc import Iterator

import pytest
from harness.klamm_command import run_klamm
from harness.waiting import WAIT_S, wait_for
from klamm.client import Admin, Consumer, NewTopic, OffsetAndMetadata, Producer, TopicPartition, read
from klamm.deploy.local import LocalCluster

SHORT = {"cleanup.policy": "compact", "delete.retention.ms": "100", "max.compaction.lag.ms": "100"}
SETTINGS = {"log.cleaner.backoff.ms": 100, "offsets.topic.num.partitions": 3}

pytestmark = pytest.mark.rules("41")


def test_every_replica_keeps_the_tombstones_of_a_group_until_it_has_passed_them_or_is_gone() -> None:
    with LocalCluster(3, 1, spare=False, settings=SETTINGS) as cluster:
        servers = {"bootstrap_servers": cluster.bootstrap_servers}
        with Admin(**servers) as admin, Producer(**servers) as producer:

            def deleted_keys() -> list[bytes]:
                producer.send("customers", b"so that there is something to compact", key=b"other").get(WAIT_S)
                return [record.key for record in read("customers", **servers) if record.value is None]

            def status() -> str:
                deleted_keys()
                return run_klamm("status", "--bootstrap-servers", cluster.bootstrap_servers).stdout

            admin.create_topics([NewTopic("customers", 1, 3, topic_configs=SHORT)])
            admin.alter_consumer_group_offsets("cache", {("customers", 0): 1})
            for key in (b"ann", b"bob", b"eve"):
                producer.send("customers", None, key=key).get(WAIT_S)
            wait_for(lambda: deleted_keys() == [b"bob", b"eve"])
            wait_for(lambda: re.search(r"`klamm groups delete .*cache`", status()))

            old = cluster.leader_of("customers")
            cluster.kill(old)
            cluster.wait_until(lambda: cluster.leader_of("customers") not in (old, None))
            assert deleted_keys() == [b"bob", b"eve"]
            cluster.start_node(old)

            admin.alter_consumer_group_offsets("cache", {("customers", 0): 2})
            wait_for(lambda: deleted_keys() == [b"eve"])
            admin.delete_consumer_groups(["cache"])
            wait_for(lambda: deleted_keys() == [])
            wait_for(lambda: "cache" not in status())


def test_a_queue_holds_the_tombstones_that_it_has_not_finished_also_after_a_restart() -> None:
    with LocalCluster(1, 1, combined=True, spare=False, settings=SETTINGS) as cluster:
        servers = {"bootstrap_servers": cluster.bootstrap_servers}
        with Admin(**servers) as admin, Producer(**servers) as producer:

            def deleted_keys() -> list[bytes]:
                producer.send("customers", b"x", key=b"other").get(WAIT_S)
                return [record.key for record in read("customers", **servers) if record.value is None]

            admin.create_topics([NewTopic("customers", 1, 1, topic_configs=SHORT)])
            admin.alter_share_group_offsets("mailer", {("customers", 0): 0})
            for key in (b"ann", b"bob", b"eve"):
                producer.send("customers", None, key=key).get(WAIT_S)
            admin.alter_share_group_offsets("mailer", {("customers", 0): 1})
            wait_for(lambda: deleted_keys() == [b"bob", b"eve"])
            cluster.kill(1)
            cluster.start_node(1)
            admin.alter_share_group_offsets("other", {("customers", 0): 3})
            wait_for(
                lambda: (
                    deleted_keys()
                    and "mailer" in run_klamm("status", "--bootstrap-servers", cluster.bootstrap_servers).stdout
                )
            )
            assert deleted_keys() == [b"bob", b"eve"]
            deleted = run_klamm("groups", "delete", "mailer", "--yes", "--bootstrap-servers", cluster.bootstrap_servers)
            assert deleted.returncode == 0, deleted.stderr
            wait_for(lambda: deleted_keys() == [])


@pytest.fixture(scope="module")
def short_hold() -> Iterator[dict[str, str]]:
    settings = SETTINGS | {"log.cleaner.tombstone.hold.ms": 2_000}
    with LocalCluster(1, 1, combined=True, spare=False, settings=settings) as cluster:
        yield {"bootstrap_servers": cluster.bootstrap_servers}


@pytest.mark.parametrize("kind", ["group", "queue"])
def test_commits_for_another_topic_hold_only_new_tombstones(short_hold: dict[str, str], kind: str) -> None:
    customers, clicks = f"customers-of-{kind}", f"clicks-of-{kind}"
    with Admin(**short_hold) as admin, Producer(**short_hold) as producer:
        commit = admin.alter_consumer_group_offsets if kind == "group" else admin.alter_share_group_offsets

        def deleted_keys() -> list[bytes]:
            commit(kind, {(clicks, 0): 0})
            producer.send(customers, b"x", key=b"other").get(WAIT_S)
            return [record.key for record in read(customers, **short_hold) if record.value is None]

        def is_advised() -> bool:
            deleted_keys()
            advice = f"delete-offsets group --topic {customers}" if kind == "group" else "delete_share_group_offsets"
            return any(advice in problem.message for problem in admin.describe_cluster().problems.notices)

        admin.create_topics([NewTopic(customers, 1, 1, topic_configs=SHORT), NewTopic(clicks, 1, 1)])
        commit(kind, {(customers, 0): 0})
        producer.send(customers, None, key=b"old").get(WAIT_S)
        # To the broker, this one stays new. The group may only be stopped, and read a topic that was quiet for long.
        producer.send(customers, None, key=b"new", timestamp_ms=int(time.time() + 1800) * 1000).get(WAIT_S)
        wait_for(lambda: deleted_keys() == [b"new"])
        wait_for(is_advised)


def test_a_group_holds_old_tombstones_while_it_subscribes_to_their_topic(short_hold: dict[str, str]) -> None:
    with Admin(**short_hold) as admin, Producer(**short_hold) as producer:
        admin.create_topics([NewTopic(name, 1, 1, topic_configs=SHORT) for name in ("paused", "left", "busy")])
        admin.alter_consumer_group_offsets("service", {("paused", 0): 0, ("left", 0): 0})
        with Consumer("paused", "busy", group_id="service", enable_auto_commit=False, **short_hold) as consumer:

            def has_tombstone(topic: str) -> bool:
                consumer.poll(0)
                consumer.commit({TopicPartition("busy", 0): OffsetAndMetadata(0)})
                producer.send(topic, b"x", key=b"other").get(WAIT_S)
                return any(record.value is None for record in read(topic, **short_hold))

            wait_for(lambda: consumer.poll(100) == {} and consumer.assignment())
            for topic in ("paused", "left"):
                producer.send(topic, None, key=b"ann").get(WAIT_S)
            wait_for(lambda: has_tombstone("paused") and not has_tombstone("left"))
            producer.send("left", None, key=b"bob").get(WAIT_S)  # which gives "paused" time for more compactions
            wait_for(lambda: has_tombstone("paused") and not has_tombstone("left"))


def test_a_group_that_has_not_committed_for_long_holds_nothing(short_hold: dict[str, str]) -> None:
    with Admin(**short_hold) as admin, Producer(**short_hold) as producer:
        admin.create_topics([NewTopic("customers", 1, 1, topic_configs=SHORT)])
        admin.alter_consumer_group_offsets("forgotten", {("customers", 0): 0})
        producer.send("customers", None, key=b"ann").get(WAIT_S)

        def is_gone() -> bool:
            producer.send("customers", b"x", key=b"other").get(WAIT_S)
            return all(record.key != b"ann" for record in read("customers", **short_hold))

        wait_for(is_gone)
