"""The decision about access is that of Kafka's StandardAuthorizer."""

from typing import Any

import pytest
from klamm.cluster.security.access_rules import AccessRules
from klamm.cluster.security.acls import (
    AccessControlEntry,
    AccessControlFilter,
    Operation,
    PatternType,
    Permission,
    ResourceType,
    normal_host,
)
from klamm.node.security.authorization import Authorization

HOST = "10.0.0.1"


def entry(
    operation: Operation,
    name: str = "orders",
    *,
    deny: bool = False,
    prefixed: bool = False,
    principal: str = "User:ann",
    host: str = "*",
    resource_type: ResourceType = ResourceType.TOPIC,
) -> AccessControlEntry:
    return AccessControlEntry(
        resource_type,
        PatternType.PREFIXED if prefixed else PatternType.LITERAL,
        name,
        principal,
        host,
        operation,
        Permission.DENY if deny else Permission.ALLOW,
    )


def may(
    rules: AccessRules, operation: Operation, name: str = "orders", principal: str = "User:ann", **default: Any
) -> bool:
    return rules.allows(principal, HOST, operation, ResourceType.TOPIC, name, **default)


def test_what_no_entry_allows_is_forbidden() -> None:
    assert not may(AccessRules(), Operation.READ)
    rules = AccessRules([entry(Operation.READ)])
    assert may(rules, Operation.READ)
    assert not may(rules, Operation.WRITE)
    assert not may(rules, Operation.READ, principal="User:bob")
    assert not may(rules, Operation.READ, "orders2")
    assert not rules.allows("User:ann", HOST, Operation.READ, ResourceType.GROUP, "orders")


def test_names_are_exact_begin_alike_or_do_not_matter() -> None:
    rules = AccessRules(
        [
            entry(Operation.READ, "ord", prefixed=True),
            entry(Operation.WRITE, "*"),
            entry(Operation.ALTER, "", prefixed=False),
            entry(Operation.DELETE, "orders-of-today", prefixed=True),
        ]
    )
    assert may(rules, Operation.READ)
    assert may(rules, Operation.READ, "ord")
    assert not may(rules, Operation.READ, "or")
    assert may(rules, Operation.WRITE, "anything")
    assert not may(rules, Operation.DELETE)


def test_one_denial_counts_more_than_all_permissions() -> None:
    for denial in (
        entry(Operation.READ, deny=True),
        entry(Operation.ALL, deny=True),
        entry(Operation.READ, "o", deny=True, prefixed=True),
        entry(Operation.READ, "*", deny=True),
        entry(Operation.READ, deny=True, principal="User:*"),
        entry(Operation.READ, deny=True, host=HOST),
    ):
        for entries in ([entry(Operation.ALL), denial], [denial, entry(Operation.ALL)]):
            rules = AccessRules(entries)
            assert not may(rules, Operation.READ), denial
    rules = AccessRules([entry(Operation.ALL), entry(Operation.READ, deny=True, host="10.0.0.2")])
    assert may(rules, Operation.READ)


@pytest.mark.parametrize("operation", [Operation.READ, Operation.WRITE, Operation.DELETE, Operation.ALTER])
def test_who_may_use_a_topic_may_describe_it_and_a_denial_takes_only_what_it_names(operation: Operation) -> None:
    assert may(AccessRules([entry(operation)]), Operation.DESCRIBE)
    assert not may(AccessRules([entry(operation)]), Operation.DESCRIBE_CONFIGS)
    assert may(AccessRules([entry(Operation.DESCRIBE), entry(operation, deny=True)]), Operation.DESCRIBE)
    hidden = AccessRules([entry(operation), entry(Operation.DESCRIBE, deny=True)])
    assert not may(hidden, Operation.DESCRIBE)
    assert may(hidden, operation)


def test_who_may_alter_settings_may_see_them() -> None:
    assert may(AccessRules([entry(Operation.ALTER_CONFIGS)]), Operation.DESCRIBE_CONFIGS)
    assert not may(AccessRules([entry(Operation.ALTER_CONFIGS)]), Operation.DESCRIBE)


def test_the_first_entry_for_a_resource_ends_the_default_for_it() -> None:
    """CVE-2024-27309 was of this kind: entries of a resource were overlooked after one of them had been removed."""
    rules = AccessRules([entry(Operation.READ, principal="User:bob"), entry(Operation.READ, principal="User:eve")])
    assert not may(rules, Operation.READ, without_entries=True)
    assert may(rules, Operation.READ, "other", without_entries=True)
    fewer = AccessRules(rules.entries[1:])
    assert not may(fewer, Operation.READ, without_entries=True)
    assert may(AccessRules(), Operation.READ, without_entries=True)


def test_super_users_may_do_everything_and_without_an_authorizer_everybody_may() -> None:
    rules = AccessRules([entry(Operation.ALL, "*", deny=True, principal="User:*")])
    authorization = Authorization(True, frozenset({"User:admin"}))
    asked = (HOST, Operation.READ, ResourceType.TOPIC, "orders")
    assert authorization.allows(rules, "User:admin", *asked)
    assert not authorization.allows(rules, "User:ann", *asked)
    assert Authorization().allows(rules, "User:ann", *asked)
    assert authorization.allows_any(rules, "User:admin", *asked[:3])
    assert not authorization.allows_any(rules, "User:ann", *asked[:3])


@pytest.mark.parametrize(
    ("entries", "allowed"),
    [
        ([], False),
        ([entry(Operation.WRITE)], True),
        ([entry(Operation.READ)], False),
        ([entry(Operation.WRITE, "o", prefixed=True)], True),
        ([entry(Operation.WRITE), entry(Operation.WRITE, deny=True)], False),
        ([entry(Operation.WRITE), entry(Operation.WRITE, "ord", deny=True, prefixed=True)], False),
        ([entry(Operation.WRITE, "or", prefixed=True), entry(Operation.WRITE, "ord", deny=True, prefixed=True)], True),
        ([entry(Operation.WRITE, "ord", prefixed=True), entry(Operation.WRITE, "or", deny=True, prefixed=True)], False),
        ([entry(Operation.WRITE, "*"), entry(Operation.WRITE, "o", deny=True, prefixed=True)], True),
        ([entry(Operation.WRITE), entry(Operation.WRITE, "*", deny=True)], False),
    ],
)
def test_whether_there_is_any_topic_that_somebody_may_write_to(
    entries: list[AccessControlEntry], allowed: bool
) -> None:
    rules = AccessRules(entries)
    asked = ("User:ann", HOST, Operation.WRITE, ResourceType.TOPIC)
    assert rules.allows_any(*asked, without_entries=False) is allowed


def test_filters_choose_entries_by_each_field() -> None:
    literal, everything = entry(Operation.READ), entry(Operation.READ, "*")
    prefixed = entry(Operation.WRITE, "ord", prefixed=True, deny=True, principal="User:bob", host=HOST)
    other = entry(Operation.READ, "payments")
    rules = AccessRules([literal, everything, prefixed, other])

    def chosen(**fields: Any) -> list[AccessControlEntry]:
        return list(rules.matching(AccessControlFilter(**fields)))

    assert chosen() == list(rules.entries)
    assert chosen(name="orders") == [literal]
    assert chosen(name="orders", pattern_type=PatternType.MATCH) == [literal, everything, prefixed]
    assert chosen(pattern_type=PatternType.MATCH) == list(rules.entries)
    assert chosen(name="ord", pattern_type=PatternType.PREFIXED) == [prefixed]
    assert chosen(name="ord", pattern_type=PatternType.LITERAL) == []
    assert chosen(principal="User:bob") == chosen(host=HOST) == chosen(permission=Permission.DENY) == [prefixed]
    assert chosen(operation=Operation.WRITE) == [prefixed]
    assert chosen(resource_type=ResourceType.GROUP) == []


def test_an_address_is_compared_in_one_form() -> None:
    for text in ("/10.0.0.1", "::ffff:10.0.0.1", "/::FFFF:a00:1"):
        assert normal_host(text) == HOST
    assert normal_host("/0:0:0:0:0:0:0:1") == normal_host("::1%lo") == "::1"
    assert normal_host("unknown") == "unknown"


@pytest.mark.parametrize("written", ["2001:db8:0:0:0:0:0:1", "2001:DB8::1"])
def test_entries_may_have_an_address_in_any_form(written: str) -> None:
    """Java writes out the zeros of IPv6 addresses, so the entries of Apache Kafka's users have them."""
    asked: Any = "User:ann", normal_host("2001:db8::1"), Operation.READ, ResourceType.TOPIC
    permission, denial = entry(Operation.READ, host=written), entry(Operation.READ, host=written, deny=True)
    rules = AccessRules([permission])
    assert rules.allows(*asked, "orders")
    assert rules.allows_any(*asked, without_entries=False)
    assert not AccessRules([entry(Operation.READ), denial]).allows(*asked, "orders")
    assert rules.entries == (permission,), "shown, and removed, as it was written"


@pytest.mark.hole("26-denied-network")
@pytest.mark.parametrize(
    ("network", "host", "is_inside"),
    [
        ("10.0.0.0/8", "10.255.0.1", True),
        ("10.0.0.0/8", "11.0.0.1", False),
        ("10.0.0.7/24", "10.0.0.200", True),
        ("0.0.0.0/0", "::1", False),
        ("0.0.0.0/0", "", False),
        ("2001:DB8::/32", "2001:db8::7", True),
        ("2001:db8::/32", "2001:db9::7", False),
        ("::ffff:10.0.0.0/104", "10.0.0.1", True),
        ("10.0.0.0/33", "10.0.0.0", False),  # was stored before hosts were checked
    ],
)
def test_an_entry_for_a_network_is_for_each_of_its_hosts(network: str, host: str, is_inside: bool) -> None:
    asked = ("User:ann", host, Operation.WRITE, ResourceType.TOPIC)
    allowing = AccessRules([entry(Operation.WRITE, host=network)])
    denying = AccessRules([entry(Operation.WRITE), entry(Operation.WRITE, host=network, deny=True)])
    for rules, expected in ((allowing, is_inside), (denying, not is_inside)):
        assert rules.allows(*asked, "orders") is expected
        assert rules.allows_any(*asked, without_entries=False) is expected


class CountedName(str):
    """Counts how often any such name is compared or hashed."""

    uses = 0

    def __eq__(self, other: object) -> bool:
        CountedName.uses += 1
        return super().__eq__(other)

    def __hash__(self) -> int:
        CountedName.uses += 1
        return super().__hash__()


@pytest.mark.parametrize(
    "ask",
    [
        lambda rules: may(rules, Operation.READ, principal="User:7"),
        lambda rules: rules.allows_any("User:7", HOST, Operation.READ, ResourceType.TOPIC, without_entries=False),
        lambda rules: list(rules.matching(AccessControlFilter(name="orders", principal="User:7"))),
        lambda rules: list(rules.matching(AccessControlFilter(name="topic-7", principal="User:ann"))),
    ],
    ids=["allows", "allows_any", "filter_by_principal", "filter_by_name"],
)
def test_a_question_does_not_look_at_unrelated_entries(ask: Any) -> None:
    for_one_topic = [entry(Operation.READ, principal=CountedName(f"User:{number}")) for number in range(100)]
    for_one_user = [entry(Operation.READ, CountedName(f"topic-{number}")) for number in range(100)]
    rules = AccessRules([*for_one_topic, *for_one_user])
    ask(rules)  # builds the indexes
    CountedName.uses = 0
    assert ask(rules)
    assert CountedName.uses < 10
