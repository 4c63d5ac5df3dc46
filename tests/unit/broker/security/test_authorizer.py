"""The broker's decision about access follows the newest rules, and tells operators whom it has refused."""

import logging

import pytest
from harness.fake_clock import FakeClock
from klamm.broker.security.authorizer import KEPT_MS, Authorizer
from klamm.broker.security.identity import ClientIdentity
from klamm.cluster.image import MetadataImage
from klamm.cluster.records import access_control_record
from klamm.cluster.security.acls import AccessControlEntry, Operation, PatternType, Permission, ResourceType
from klamm.node.security.audit_trail import QUIET_MS
from klamm.node.security.authorization import Authorization
from klamm.proto.identifiers import MetadataOffset

ANN = ClientIdentity("User:ann", "10.0.0.1")
READ_ORDERS = (Operation.READ, ResourceType.TOPIC, "orders")
ENTRY = AccessControlEntry(
    ResourceType.TOPIC, PatternType.LITERAL, "orders", "User:ann", "*", Operation.READ, Permission.ALLOW
)


class World:
    def __init__(self, authorization: Authorization) -> None:
        self.image = MetadataImage.empty()
        self.clock = FakeClock()
        self.authorizer = Authorizer(authorization, lambda: self.image, self.clock)

    def change(self, *, removed: bool) -> None:
        record = access_control_record(ENTRY, removed=removed)
        self.image = self.image.replay([record], MetadataOffset(self.image.end_offset + 1))


def test_a_permission_counts_from_the_change_of_the_metadata_on_and_no_longer() -> None:
    world = World(Authorization(True))
    for _ in range(2):
        assert not world.authorizer.allows(ANN, *READ_ORDERS)
        world.change(removed=False)
        assert world.authorizer.allows(ANN, *READ_ORDERS)
        assert world.authorizer.allows_any(ANN, Operation.READ, ResourceType.TOPIC)
        assert not world.authorizer.allows(ClientIdentity("User:bob", ANN.host), *READ_ORDERS)
        world.change(removed=True)


@pytest.mark.parametrize("is_enabled", [True, False])
def test_a_broker_that_checks_no_acls_says_so_once_there_are_any(
    is_enabled: bool, caplog: pytest.LogCaptureFixture
) -> None:
    world = World(Authorization(is_enabled))
    world.authorizer.metadata_applied(world.image)
    assert not caplog.messages
    world.change(removed=False)
    for _ in range(2):
        world.authorizer.metadata_applied(world.image)
    assert len([each for each in caplog.messages if each.startswith("acls_not_checked acls=1")]) == (not is_enabled)


def test_a_denial_is_logged_once_in_a_while_and_a_look_for_what_there_is_never(
    caplog: pytest.LogCaptureFixture,
) -> None:
    caplog.set_level(logging.INFO)
    world = World(Authorization(True))
    world.authorizer.allows(ANN, *READ_ORDERS, audited=False)
    assert not caplog.messages
    for _ in range(3):
        world.authorizer.allows(ANN, *READ_ORDERS)
    world.clock.advance(QUIET_MS)
    world.authorizer.allows(ANN, *READ_ORDERS)
    line = "access_denied principal='User:ann' host=10.0.0.1 operation=READ resource=TOPIC name='orders'"
    assert caplog.messages == [line, line]


def test_unknown_users_with_long_names_fill_no_memory() -> None:
    authorizer = World(Authorization(True)).authorizer
    for number in range(10):
        assert not authorizer.allows(ANN, Operation.DESCRIBE, ResourceType.TOPIC, f"{number}" * 10_000)
        assert not authorizer.allows_any(ANN, Operation.WRITE, ResourceType.TOPIC)
    assert not authorizer._known and len(authorizer._any) == 1


def test_the_user_who_runs_the_nodes_sees_everything_and_may_change_no_more_than_others() -> None:
    authorizer = World(Authorization(True)).authorizer
    operator = ClientIdentity(is_local_operator=True)
    assert authorizer.allows(operator, Operation.DESCRIBE, ResourceType.TOPIC, "orders")
    assert authorizer.allows(operator, Operation.DESCRIBE, ResourceType.CLUSTER)
    assert not authorizer.allows(operator, *READ_ORDERS)
    assert not authorizer.allows(operator, Operation.ALTER, ResourceType.CLUSTER)


def test_without_an_authorizer_everything_is_allowed() -> None:
    authorizer = World(Authorization()).authorizer
    assert not authorizer.enabled
    assert authorizer.allows(ANN, *READ_ORDERS)


def test_decisions_about_names_that_do_not_return_are_forgotten() -> None:
    world = World(Authorization(True))
    for number in range(100):
        assert not world.authorizer.allows(ANN, Operation.READ, ResourceType.GROUP, f"group-{number}", audited=False)
        world.clock.advance(KEPT_MS // 10)
    assert len(world.authorizer._known) <= 10
