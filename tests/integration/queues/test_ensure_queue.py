"""`Admin.ensure_queue` on three real brokers: its defaults, what it leaves alone, races, and permissions."""

from concurrent.futures import ThreadPoolExecutor
from typing import Any
from uuid import uuid4

import pytest
from harness.waiting import WAIT_MS, wait_for
from klamm.client import Admin, ConfigResource, NewTopic, Producer, ShareConsumer
from klamm.deploy.local import LocalCluster
from klamm.operations.queues import queue_settings
from klamm.proto.errors import GroupAuthorizationFailedError, GroupIdNotFoundError, InvalidConfigurationError
from klamm.testing import Kit


def retention_days(admin: Admin, topic: str) -> float | None:
    [[entry]] = admin.describe_configs([ConfigResource("topic", topic, {"retention.ms": None})]).values()
    return None if entry.value == "-1" else int(entry.value) / 86_400_000


def test_many_callers_make_one_queue_and_later_ones_change_nothing(klamm: Kit) -> None:
    def ensure(address: str) -> None:
        with Admin(bootstrap_servers=address) as own:
            own.ensure_queue("mails")

    with ThreadPoolExecutor(9) as pool, Admin() as admin:
        list(pool.map(ensure, klamm.grpc_bootstrap_servers.split(",") * 3))
        klamm.topic("mails").seed(["done", "open"])
        values = "earliest read_committed 20 30000 5000 3600000 true dlq.mails batch_optimized"
        assert list(queue_settings(admin, "mails").values()) == values.split()
        assert (retention_days(admin, "mails"), retention_days(admin, "dlq.mails")) == (7, None)  # the kit's default

        with ShareConsumer("mails", group_id="mails", consumer_timeout_ms=WAIT_MS) as worker:
            next(worker).accept().get()
            admin.ensure_queue("mails", attempts=3)
            admin.create_topics([NewTopic("old", topic_configs={"retention.ms": str(90 * 86_400_000)})])
            admin.ensure_queue("mails", topics=["mails", "old"])  # while it has a member
        before = admin.describe_cluster().metadata_end_offset
        admin.ensure_queue("mails", attempts=3)
        admin.ensure_queue("mails")
        assert admin.describe_cluster().metadata_end_offset == before and retention_days(admin, "old") == 90

        admin._thread.run(admin._admin._alter_share_offsets("mails", {("mails", 0): None}))  # a slow caller's last step
        assert [each.start_offset for _, each in sorted(admin.list_share_group_offsets("mails").items())] == [1, 0]


def test_a_refused_queue_leaves_no_topic(klamm: Kit) -> None:
    klamm.topic("orders")
    with Admin() as admin:
        with pytest.raises(InvalidConfigurationError, match="at most 100"):
            admin.ensure_queue("mails", attempts=101)
        admin.alter_consumer_group_offsets("mails", {("orders", 0): 0})
        with pytest.raises(GroupIdNotFoundError, match="not a share group"):
            admin.ensure_queue("mails")
        assert not [topic for topic in admin.list_topics() if "mails" in topic]


@pytest.mark.parametrize("permission", ["read", "write"])
def test_the_permissions_to_use_a_queue_suffice_once_it_exists(secure_cluster: LocalCluster, permission: str) -> None:
    name = f"queue-{uuid4().hex[:8]}"
    resources: dict[str, Any] = {"topic": name, "group": name} if permission == "read" else {"topic": name}
    secure_cluster.allow("app", permission, **resources)
    with (
        Admin(**secure_cluster.client_settings("klamm")) as app,
        Admin(**secure_cluster.client_settings("klamm", "admin")) as admin,
    ):
        with pytest.raises(GroupAuthorizationFailedError, match=f"klamm queues setup {name}"):
            app.ensure_queue(name)
        admin.ensure_queue(name)
        wait_for(lambda: name in app.list_topics())
        app.ensure_queue(name, attempts=20)


def own_settings(admin: Admin, group: str) -> dict[str, str]:
    [entries] = admin.describe_configs([ConfigResource("group", group)]).values()
    return {entry.name: entry.value for entry in entries if entry.source == "GROUP"}


def test_the_first_workers_set_up_their_queue_and_lose_no_job(klamm: Kit) -> None:
    klamm.topic("mails", settings={"klamm.keeps.jobs": True}).seed(["early"])
    with ThreadPoolExecutor(3) as pool:
        for worker in pool.map(lambda _: ShareConsumer("mails", group_id="mailers"), range(3)):
            worker.close()
    with ShareConsumer("mails", group_id="mailers", consumer_timeout_ms=WAIT_MS) as worker:
        next(worker).reject().get()
    assert [record.text for record in wait_for(klamm.topic("dlq.mailers").records)] == ["early"]
    with Admin() as admin:
        before = admin.describe_cluster().metadata_end_offset
        admin.ensure_queue("mailers", topics=["mails"])
        assert admin.describe_cluster().metadata_end_offset == before


def test_a_worker_creates_no_topic_of_jobs_but_is_ready_for_it(klamm: Kit) -> None:
    with ShareConsumer("mails", group_id="mailers", consumer_timeout_ms=WAIT_MS) as worker, Admin() as admin:
        assert not [topic for topic in admin.list_topics() if topic.startswith("mails")]
        klamm.topic("mails").seed(["first"])
        next(worker).reject().get()
    assert [record.text for record in wait_for(klamm.topic("dlq.mailers").records)] == ["first"]


def test_a_worker_fills_in_what_a_new_group_leaves_open(klamm: Kit) -> None:
    klamm.topic("mails").seed(["early"])
    with Admin() as admin:
        admin.alter_configs([ConfigResource("group", "mailers", {"share.delivery.count.limit": "3"})])
        with ShareConsumer("mails", group_id="mailers", consumer_timeout_ms=WAIT_MS) as worker, next(worker) as job:
            assert job.value == b"early"
        values = "earliest read_committed 3 30000 5000 3600000 true dlq.mailers batch_optimized"
        assert list(queue_settings(admin, "mailers").values()) == values.split()


def test_a_worker_leaves_a_running_queue_alone(klamm: Kit) -> None:
    klamm.topic("mails")
    with Admin() as admin:
        admin.alter_share_group_offsets("begun", {("mails", 0): 0})
        ShareConsumer("mails", group_id="begun").close()
        assert own_settings(admin, "begun") == {}
        assert list(queue_settings(admin, "begun").values())[:2] == ["latest", "read_uncommitted"]  # as in Kafka
        assert not [topic for topic in admin.list_topics() if topic.startswith(("dlq.", "mails."))]


def test_a_worker_respects_the_defaults_and_the_limits_of_the_cluster() -> None:
    settings = {
        "group.share.auto.offset.reset": "latest",
        "group.share.retry.backoff.ms": 7,
        "group.share.max.delivery.count.limit": 10,
        "log.cleanup.policy": "compact",  # which the dead-letter topic must not inherit
    }
    with LocalCluster(1, 1, combined=True, settings=settings, spare=False) as cluster:
        servers = cluster.bootstrap_servers
        with Admin(bootstrap_servers=servers) as admin:
            admin.create_topics([NewTopic("mails")])
            ShareConsumer("mails", group_id="mailers", bootstrap_servers=servers).close()
            values = "latest read_committed 10 30000 7 3600000 true dlq.mailers batch_optimized"
            assert list(queue_settings(admin, "mailers").values()) == values.split()


@pytest.mark.parametrize(
    ("preparation", "first_job"),
    [("may alter the group", b"early"), ("start offsets", b"early"), ("none", b"early"), ("latest", b"late")],
)
def test_a_worker_without_the_permissions_gets_the_early_jobs_unless_somebody_has_chosen_latest(
    secure_cluster: LocalCluster, caplog: pytest.LogCaptureFixture, preparation: str, first_job: bytes
) -> None:
    topic, group = (f"{kind}-{uuid4().hex[:8]}" for kind in ("mails", "mailers"))
    as_admin, as_app = (secure_cluster.client_settings("klamm", user) for user in ("admin", "app"))
    with Admin(**as_admin) as admin, Producer(**as_admin) as producer:
        admin.create_topics([NewTopic(topic, 1)])
        secure_cluster.allow("app", "read", topic=topic)
        secure_cluster.allow("app", "all" if preparation == "may alter the group" else "read", group=group)
        producer.send(topic, b"early").get()
        if preparation == "start offsets":
            admin.alter_share_group_offsets(group, {(topic, 0): 0})
        elif preparation == "latest":
            admin.alter_configs([ConfigResource("group", group, {"share.auto.offset.reset": preparation})])
        with ShareConsumer(topic, group_id=group, consumer_timeout_ms=WAIT_MS, **as_app) as worker:
            producer.send(topic, b"late").get()
            with next(worker) as job:
                assert job.value == first_job
    warnings = caplog.text.count(f"klamm queues setup {group} --topic {topic}")
    assert warnings == (0 if preparation == "start offsets" else 1)
