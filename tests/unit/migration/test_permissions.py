"""After a promotion, following only some changes of ACLs lets nobody in whom both clusters have kept out."""

from dataclasses import replace
from unittest.mock import Mock

import pytest
from klamm.migration.ledger import Ledger
from klamm.migration.permissions import follow_acls
from klamm.proto.access_control import AccessControlEntry, Operation, PatternType, Permission, ResourceType

type Acls = set[AccessControlEntry]

ALLOW = AccessControlEntry(
    ResourceType.TOPIC, PatternType.LITERAL, "wages", "User:*", "*", Operation.READ, Permission.ALLOW
)
DENY = replace(ALLOW, principal="User:guest", permission=Permission.DENY)
FOR_STAFF = replace(ALLOW, principal="User:staff")


@pytest.mark.parametrize(
    ("before", "after", "created"),
    [
        pytest.param(set(), {ALLOW, FOR_STAFF, replace(DENY, name="*")}, {FOR_STAFF}, id="a grant with an exception"),
        pytest.param({DENY}, {replace(DENY, name="*")}, set(), id="a wider denial replaces one"),
        pytest.param({DENY, replace(ALLOW, name="*")}, set(), set(), id="a denial ends with its grant"),
        pytest.param(set(), {ALLOW, replace(DENY, name="orders")}, {ALLOW}, id="a denial of another topic"),
        pytest.param({replace(ALLOW, name="*")}, {ALLOW}, {ALLOW}, id="a narrower grant replaces one"),
    ],
)
def test_a_permission_waits_for_its_restriction(before: Acls, after: Acls, created: Acls) -> None:
    sides = Mock()
    sides.source.patiently = lambda call: call()
    sides.target.promoted_topics.return_value = {"orders"}
    admin = sides.target.admin
    admin.describe_acls.return_value = before
    ledger = Ledger("source")
    for acls in (before, after):
        sides.source.acls.return_value = acls
        follow_acls(sides, ledger)
    admin.create_acls.assert_called_with(created, force=True)
    admin.delete_acls.assert_not_called()
