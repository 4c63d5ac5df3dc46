"""The SDK refuses users and ACLs that nobody could ever match, before it sends anything."""

from dataclasses import replace
from unittest.mock import AsyncMock, MagicMock

import pytest
from klamm.client import AccessControlEntry, Admin, AsyncAdmin, Operation, PatternType, Permission, ResourceType
from klamm.proto.errors import InvalidRequestError, UnacceptableCredentialError

DENIAL = AccessControlEntry(
    ResourceType.TOPIC, PatternType.LITERAL, "orders", "User:CN=*.shop, O=Shop", "*", Operation.ALL, Permission.DENY
)


@pytest.fixture
def calls(monkeypatch):
    calls = AsyncMock(return_value=MagicMock())
    monkeypatch.setattr(AsyncAdmin, "_call", calls)
    return calls


@pytest.fixture
def admin(calls):
    with Admin(bootstrap_servers="127.0.0.1:1") as admin:
        yield admin


@pytest.mark.parametrize("name", ["User:carl", "user:carl", " carl", "carl\n", "User: carl"])
def test_a_user_is_named_without_the_prefix_of_principals(admin, calls, name):
    with pytest.raises(UnacceptableCredentialError, match="write 'carl'"):
        admin.set_password(name, "a long password")
    calls.assert_not_called()
    admin.delete_password(name)
    calls.assert_called_once()


def test_no_acl_is_created_if_one_can_never_match(admin, calls):
    acls = [DENIAL, replace(DENIAL, principal="User: vera")]
    with pytest.raises(InvalidRequestError, match="write 'User:vera'"):
        admin.create_acls(iter(acls))
    calls.assert_not_called()
    admin.create_acls([DENIAL])
    admin.create_acls(acls, force=True)
    assert [len(call.args[1].command.entries) for call in calls.call_args_list] == [1, 2]
