"""Removing the allows of a user never opens a resource, and keeps no more than it must."""

from random import Random

import pytest
from klamm.cluster.security.access_rules import AccessRules
from klamm.operations.user_acls import split_allows
from klamm.proto.access_control import AccessControlEntry, Operation, PatternType, Permission, ResourceType

PATTERNS = [(kind, name) for kind in (PatternType.LITERAL, PatternType.PREFIXED) for name in ("a", "ab", "abc", "b")]
PATTERNS.append((PatternType.LITERAL, "*"))
TOPICS = ["a", "ab", "abc", "ax", "abx", "abcx", "b", "bx", "x"]


def open_topics(acls):
    rules = AccessRules(acls)
    request = ("User:stranger", "::1", Operation.READ, ResourceType.TOPIC)
    return {topic for topic in TOPICS if rules.allows(*request, topic, without_entries=True)}


def random_acl(random):
    kind, name = random.choice(PATTERNS)
    principal = random.choice(["User:ann", "User:ann", "User:bob"])
    permission = random.choice([Permission.ALLOW, Permission.ALLOW, Permission.DENY])
    return AccessControlEntry(ResourceType.TOPIC, kind, name, principal, "*", Operation.READ, permission)


@pytest.mark.parametrize("seed", range(3))
def test_only_allows_that_keep_a_resource_closed_stay(seed):
    random = Random(seed)
    for _ in range(100):
        acls = {random_acl(random) for _ in range(random.randint(1, 5))}
        allows = split_allows(list(acls), "ann")
        remaining = acls - set(allows.removable)
        own = {acl for acl in acls if acl.principal == "User:ann" and acl.permission is Permission.ALLOW}
        assert {*allows.removable, *allows.kept} == own
        assert open_topics(remaining) == open_topics(acls)
        assert all(open_topics(remaining - {acl}) != open_topics(acls) for acl in allows.kept)
