"""Which ACLs apply to a subject, and how long the brokers' answers count."""

import asyncio
from collections.abc import Sequence
from typing import Any

import pytest
from klamm.proto.errors import NodeNotReadyError
from klamm.registry.access import CALLER, Action
from klamm.registry.brokers import Caller, RequiredPermission
from klamm.registry.errors import Code, RegistryError
from klamm.registry.permissions import ClusterAccess, permissions_for


@pytest.mark.parametrize(
    ("action", "subject", "needed"),
    [
        (Action.READ, "orders-key", "Read orders, Write orders"),
        (Action.WRITE, ":.test:orders-value", "Write orders"),
        (Action.EVOLVE, "orders-key-value", "Write orders-key"),
        (Action.DELETE, "orders-value", "Delete orders"),
        (Action.CONFIGURE, "orders-value", "AlterConfigs orders"),
        (Action.READ, "orders-eu-shop.Order", "Read orders-eu, Write orders-eu"),
        (Action.EVOLVE, "orders-A title-", "Write orders"),
        (Action.WRITE, "common-types.proto", "Write None"),
        (Action.READ, "shop.Order", "Read None, Write None"),
        (Action.WRITE, "shop/money.proto", "Write None"),
        (Action.EVOLVE, ":.test:shop/money.proto", "Write shop_money.proto"),
        (Action.DELETE, "*", "Delete _"),
        (Action.READ, None, "DescribeConfigs kafka-cluster"),
        (Action.CONFIGURE, None, "AlterConfigs kafka-cluster"),
    ],
)
def test_the_permissions_that_a_subject_takes(action: Action, subject: str | None, needed: str) -> None:
    assert ", ".join(f"{each.operation.label} {each.name}" for each in permissions_for(action, subject)) == needed


class Cluster:
    """Allows everything on some topics, and stands in for the clock."""

    def __init__(self) -> None:
        self.topics, self.is_up, self.now_s = {"a"}, True, 0.0
        stand_in: Any = self
        self.access = ClusterAccess(stand_in, 10, lambda: self.now_s)

    async def allowed(self, caller: Caller, permissions: Sequence[RequiredPermission]) -> list[bool]:
        if permissions and not self.is_up:
            raise NodeNotReadyError("down")
        return [each.name in self.topics and caller.host == "here" for each in permissions]

    def readable(self, now_s: float, host: str = "here") -> set[str | None]:
        self.now_s = now_s
        return set(
            asyncio.run(self.access.allowed({CALLER: Caller("User:ann", host)}, Action.READ, ["a-key", "b-key"]))
        )


def test_a_new_permission_counts_after_a_second_and_a_revoked_one_ends_with_the_cache() -> None:
    cluster = Cluster()
    assert (cluster.readable(0), cluster.readable(0, "elsewhere")) == ({"a-key"}, set())
    cluster.topics = {"b"}
    assert [cluster.readable(now_s) for now_s in (0.9, 1, 10)] == [{"a-key"}, {"a-key", "b-key"}, {"b-key"}]


def test_without_brokers_no_permission_outlasts_the_cache() -> None:
    cluster = Cluster()
    cluster.topics = {"a", "b"}
    cluster.readable(0)
    cluster.is_up = False
    assert cluster.readable(9.9) == {"a-key", "b-key"}
    with pytest.raises(RegistryError) as raised:
        cluster.readable(10)
    assert raised.value.code is Code.UNAVAILABLE
