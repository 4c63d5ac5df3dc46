"""`klamm controller list`, `add` and `remove`: what they ask for, and what they print."""

import json
from unittest.mock import MagicMock, Mock
from uuid import UUID

import pytest
from harness.fake_admin import connect_commands_to
from harness.klamm_command import klamm
from klamm.client.structs import QuorumInfo, QuorumNodeInfo

DISK = UUID(int=7)


@pytest.fixture
def admin(monkeypatch: pytest.MonkeyPatch) -> Mock:
    admin = MagicMock()
    first = QuorumNodeInfo(1, "a", 9292, True, 8, 0, True)
    gone = QuorumNodeInfo(2, "b", 9292, False, 5, 3, False)
    new = QuorumNodeInfo(4, "c", 9292, True, 8, 0, False, DISK)
    admin.describe_cluster.return_value.quorum = QuorumInfo(1, 1, 3, 8, 9, "id", True, True, (first, gone), (new,))
    connect_commands_to(admin, monkeypatch)
    return admin


def test_list_shows_voters_and_observers(admin: Mock) -> None:
    listed = json.loads(klamm("controller", "list", "--json").stdout)
    assert [(each["controller"], each["role"], each["directory_id"]) for each in listed] == [
        (1, "active", None),
        (2, "voter", None),
        (4, "observer", str(DISK)),
    ]
    assert "voter, not reachable" in klamm("controller", "list").stdout


def test_add_and_remove_change_the_voters(admin: Mock) -> None:
    assert "controller-4 votes now" in klamm("controller", "add", "4").stdout
    assert klamm("controller", "remove", "2").exit_code == 0
    admin.add_controller.assert_called_once_with(4)
    admin.remove_controller.assert_called_once_with(2)
