"""Whatever a test has done to its cluster, `reset` makes it as new."""

import pytest
from klamm.client import Admin, ConfigResource, Consumer, Producer
from klamm.client.admin.security import ClientQuota
from klamm.testing import Kit


def changed_settings(admin: Admin) -> dict[str, str]:
    [entries] = admin.describe_configs([ConfigResource("BROKER", "2")]).values()
    return {entry.name: entry.value for entry in entries if entry.source in ("BROKER", "CLUSTER")}


def test_a_wrecked_cluster_is_as_new(klamm: Kit) -> None:
    klamm.topic("orders", 3).seed(["a"])
    with (
        Admin() as admin,
        Consumer("orders", group_id="billing", group_instance_id="stays", auto_offset_reset="earliest") as consumer,
    ):
        next(consumer)
        admin.alter_configs([ConfigResource("BROKER", "", {"min.insync.replicas": "3"})])
        admin.alter_configs([ConfigResource("broker", "2", {"log.retention.ms": "1"})])
        admin.alter_client_quotas([ClientQuota({"client-id": "other"}, {"producer_byte_rate": 1})])
        admin.set_password("somebody", "a password")
    producer = Producer(transactional_id="left-open")
    producer.init_transactions()
    producer.begin_transaction()
    producer.send("orders", b"b").get()
    with Admin() as admin:
        admin.set_broker_maintenance(1, True)
    klamm.on("Metadata", times=None).no_response().optional()
    klamm.cluster.kill(1)
    klamm.cluster.cut_off(2)
    klamm.cluster.pause(2)
    klamm.cluster.pause("controller-1")

    klamm.reset()

    assert klamm.cluster.describe().healthy
    with Admin() as admin:
        # An earlier test may have started the registry. Its topic stays, so that no schema id is given twice.
        assert set(admin.list_topics()) - {"_schemas"} == {"__consumer_offsets", "__transaction_state"}
        assert admin.list_consumer_groups() == admin.list_transactions(["Ongoing"]) == []
        assert admin.describe_client_quotas() == admin.describe_user_scram_credentials() == []
        assert changed_settings(admin) == {}
        assert not any(broker.in_maintenance for broker in admin.describe_cluster().brokers)
        assert all(each.leader == each.replicas[0] for topic in admin.describe_topics() for each in topic.partitions)
    producer.close(timeout=0)
    assert [record.offset for record in klamm.topic("orders").seed(["c"])] == [0]


def test_the_kit_works_while_time_machine_travels(klamm: Kit) -> None:
    with pytest.importorskip("time_machine").travel(0, tick=False):
        klamm.topic("orders").seed(["a"])
        klamm.time.advance(days=1)
        assert len(klamm.topic("orders").records()) == 1


def test_a_secure_cluster_with_settings_works_and_is_reset_while_time_is_stopped() -> None:
    freezegun = pytest.importorskip("freezegun")
    settings = {"num.partitions": 2, "min.insync.replicas": 1}
    with freezegun.freeze_time("2000-01-01"), Kit(brokers=1, secure=True, settings=settings) as klamm:
        assert [record.partition for record in klamm.topic("orders").seed(["a", "b"])] == [0, 1]
        assert len(klamm.topic("orders").wait_for(2)) == 2
        klamm.cluster.add_user("billing")
        klamm.cluster.allow("app", "read", topic="orders")
        with Admin(**klamm.client_settings("klamm", "admin")) as admin:
            admin.alter_configs([ConfigResource("BROKER", "", {"min.insync.replicas": "2"})])
            klamm.reset()
            assert admin.describe_acls() == []
            assert {each.user for each in admin.describe_user_scram_credentials()} == {"admin", "app"}
            [entries] = admin.describe_configs([ConfigResource("BROKER", "")]).values()
            assert [(each.value, each.source) for each in entries if each.name == "min.insync.replicas"] == [
                ("1", "CLUSTER")
            ]
