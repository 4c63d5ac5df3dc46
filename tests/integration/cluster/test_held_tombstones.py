"""A tombstone stays until the groups of its partition have read it."""

import re

import pytest
from harness.klamm_command import run_klamm
from harness.waiting import WAIT_S, wait_for
from klamm.client import Admin, NewTopic, Producer, read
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


def test_a_group_that_has_not_committed_for_long_holds_nothing() -> None:
    settings = SETTINGS | {"log.cleaner.tombstone.hold.ms": 1_000}
    with LocalCluster(1, 1, combined=True, spare=False, settings=settings) as cluster:
        servers = {"bootstrap_servers": cluster.bootstrap_servers}
        with Admin(**servers) as admin, Producer(**servers) as producer:
            admin.create_topics([NewTopic("customers", 1, 1, topic_configs=SHORT)])
            admin.alter_consumer_group_offsets("forgotten", {("customers", 0): 0})
            producer.send("customers", None, key=b"ann").get(WAIT_S)

            def is_gone() -> bool:
                producer.send("customers", b"x", key=b"other").get(WAIT_S)
                return all(record.key != b"ann" for record in read("customers", **servers))

            wait_for(is_gone)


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
