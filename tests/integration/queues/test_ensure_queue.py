"""`Admin.ensure_queue` on three real brokers: its defaults, what it leaves alone, races, and permissions."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from typing import Any
from uuid import uuid4

import pytest
from harness.waiting import WAIT_MS, wait_for
from klamm.client import Admin, ConfigResource, NewTopic, ShareConsumer
from klamm.client.operations.queues import queue_settings
from klamm.deploy.local import LocalCluster
from klamm.proto.errors import GroupAuthorizationFailedError, GroupIdNotFoundError, InvalidConfigurationError
from klamm.testing import Kit


def retention_days(admin: Admin, topic: str) -> float:
    [[entry]] = admin.describe_configs([ConfigResource("topic", topic, {"retention.ms": None})]).values()
    return int(entry.value) / 86_400_000


def test_many_callers_make_one_queue_and_later_ones_change_nothing(klamm: Kit) -> None:
    def ensure(address: str) -> None:
        with Admin(bootstrap_servers=address) as own:
            own.ensure_queue("mails")

    with ThreadPoolExecutor(9) as pool, Admin() as admin:
        list(pool.map(ensure, klamm.grpc_bootstrap_servers.split(",") * 3))
        klamm.topic("mails").seed(["done", "open"])
        values = "earliest read_committed 20 30000 5000 3600000 true dlq.mails batch_optimized"
        assert list(queue_settings(admin, "mails").values()) == values.split()
        assert (retention_days(admin, "mails"), retention_days(admin, "dlq.mails")) == (14, 30)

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
