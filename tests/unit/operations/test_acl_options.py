"""`klamm acls` understands the options of kafka-acls, and refuses what would have no effect."""

import pytest
from klamm.operations.acl_options import (
    AclOptionError,
    Grant,
    check_new,
    entries,
    filters,
    parse_pattern_type,
    parse_role,
    resources,
)
from klamm.proto.access_control import (
    CLUSTER_NAME,
    AccessControlEntry,
    AccessControlFilter,
    Operation,
    PatternType,
    Permission,
    ResourceType,
)

ANN = Grant(["User:ann"], [], [], [])
LITERAL = PatternType.LITERAL
ORDERS = resources(["orders"], None, False, None)


def shown(found: list[AccessControlEntry]) -> list[str]:
    return [str(entry) for entry in found]


def test_a_producer_gets_what_kafka_gives_it() -> None:
    chosen = resources(["orders"], None, True, ["billing-1"])
    role = parse_role(chosen, [], producer=True, consumer=False, idempotent=True)
    assert shown(entries(chosen, LITERAL, ANN, role)) == [
        "User:ann may WRITE TOPIC orders from *",
        "User:ann may DESCRIBE TOPIC orders from *",
        "User:ann may CREATE TOPIC orders from *",
        f"User:ann may IDEMPOTENT_WRITE CLUSTER {CLUSTER_NAME} from *",
        "User:ann may WRITE TRANSACTIONAL_ID billing-1 from *",
        "User:ann may DESCRIBE TRANSACTIONAL_ID billing-1 from *",
    ]


def test_a_consumer_needs_its_group_as_well() -> None:
    chosen = resources(["orders"], ["shop"], False, None)
    role = parse_role(chosen, [], producer=False, consumer=True, idempotent=False)
    assert shown(entries(chosen, PatternType.PREFIXED, ANN, role)) == [
        "User:ann may READ TOPIC orders* from *",
        "User:ann may DESCRIBE TOPIC orders* from *",
        "User:ann may READ GROUP shop* from *",
    ]
    with pytest.raises(AclOptionError, match="--consumer needs a --topic and a --group"):
        parse_role(ORDERS, [], producer=False, consumer=True, idempotent=False)


def test_operations_principals_and_hosts_are_combined() -> None:
    grant = Grant(["User:ann"], ["10.0.0.1", "10.0.0.2"], ["User:bob"], [])
    role = parse_role(ORDERS, ["read", "DescribeConfigs"], producer=False, consumer=False, idempotent=False)
    assert shown(entries(ORDERS, LITERAL, grant, role)) == [
        "User:ann may READ TOPIC orders from 10.0.0.1",
        "User:ann may READ TOPIC orders from 10.0.0.2",
        "User:bob may not READ TOPIC orders from *",
        "User:ann may DESCRIBE_CONFIGS TOPIC orders from 10.0.0.1",
        "User:ann may DESCRIBE_CONFIGS TOPIC orders from 10.0.0.2",
        "User:bob may not DESCRIBE_CONFIGS TOPIC orders from *",
    ]


def test_what_would_have_no_effect_is_refused() -> None:
    def role(*operations: str) -> object:
        return parse_role(ORDERS, operations, producer=False, consumer=False, idempotent=False)

    with pytest.raises(AclOptionError, match="'raed' must be one of All, Read, Write"):
        role("raed")
    with pytest.raises(AclOptionError, match="topic 'orders' has no operation ClusterAction; it has Read, Write"):
        entries(ORDERS, LITERAL, ANN, role("ClusterAction"))  # type: ignore[arg-type]
    with pytest.raises(AclOptionError, match="principal 'ann' must have the form User:NAME"):
        entries(ORDERS, LITERAL, Grant(["ann"], [], [], []), None)
    with pytest.raises(AclOptionError, match="name a resource"):
        entries([], LITERAL, ANN, None)
    with pytest.raises(AclOptionError, match="must be one of any, match, literal, prefixed"):
        parse_pattern_type("regex")


def test_without_a_principal_all_acls_of_a_resource_are_meant_and_otherwise_exactly_these() -> None:
    assert filters(ORDERS, PatternType.MATCH, []) == [
        AccessControlFilter(ResourceType.TOPIC, PatternType.MATCH, "orders")
    ]
    [entry] = entries(ORDERS, LITERAL, ANN, None)
    [exact] = filters(ORDERS, LITERAL, [entry])
    assert exact == AccessControlFilter(
        ResourceType.TOPIC, LITERAL, "orders", "User:ann", "*", Operation.ALL, Permission.ALLOW
    )
    assert exact.matches(entry)


@pytest.mark.parametrize(
    ("topic", "principal", "host", "said"),
    [
        ("orders", "User:ann", "10.0.0.0/33", "a network such as"),
        ("orders", "User:ann", "shop.example.org", "a network such as"),
        ("orders", "user:ann", "10.0.0.1", "capital U"),
        ("orders", "User: vera", "*", "write 'User:vera'"),
        ("orders", "User:vera\r", "*", "write 'User:vera'"),
        ("orders", "User:User:vera", "*", "write 'User:vera'"),
        ("orders", "User:vera, User:carl", "*", "several users"),
        ("orders", "User:vera;User:carl", "*", "several users"),
        ("orders", "User:app-*", "*", "no patterns"),
        ("orders-*", "User:ann", "*", "pattern type prefixed"),
        ("my orders", "User:ann", "::1", "no topic can have this name"),
    ],
)
def test_a_denial_that_would_protect_nothing_is_refused(topic: str, principal: str, host: str, said: str) -> None:
    chosen = resources([topic], None, False, None)
    with pytest.raises(AclOptionError, match=said):
        check_new(entries(chosen, LITERAL, Grant([], [], [principal], [host]), None))


@pytest.mark.parametrize(("name", "pattern_type"), [("*", PatternType.PREFIXED), ("shop-*", LITERAL)])
def test_a_star_that_does_not_stand_for_all_names_is_refused(name: str, pattern_type: PatternType) -> None:
    """People who write "*" and choose "prefixed" mean everything, and would deny nothing."""
    other_type = {"*": "literal", "shop-*": "prefixed"}[name]
    for chosen in (resources([name], None, False, None), resources(None, [name], False, None)):
        denial = entries(chosen, pattern_type, Grant([], [], ["User:ann"], []), None)
        with pytest.raises(AclOptionError, match=f"use the pattern type {other_type}"):
            check_new(denial)
