"""`klamm controller list`, `add` and `remove`: what they ask for, and what they print."""

from __future__ import annotations

import json
from contextlib import nullcontext
from typing import Any
from unittest.mock import Mock
from uuid import UUID

import pytest
from klamm.client.structs import QuorumInfo, QuorumNodeInfo
from klamm.deploy.cli import controllers

DISK = UUID(int=7)


@pytest.fixture
def admin(monkeypatch: pytest.MonkeyPatch) -> Mock:
    admin = Mock()
    first = QuorumNodeInfo(1, "a", 9292, True, 8, 0, True)
    gone = QuorumNodeInfo(2, "b", 9292, False, 5, 3, False)
    new = QuorumNodeInfo(4, "c", 9292, True, 8, 0, False, DISK)
    admin.describe_cluster.return_value.quorum = QuorumInfo(1, 1, 3, 8, 9, "id", True, True, (first, gone), (new,))
    monkeypatch.setattr(controllers, "connected_admin", lambda _: nullcontext(admin))
    return admin


def test_those_that_vote_and_those_that_follow(admin: Mock, capsys: Any) -> None:
    controllers.list_all(None, True)
    listed = json.loads(capsys.readouterr().out)
    assert [(each["controller"], each["role"], each["directory_id"]) for each in listed] == [
        (1, "active", None),
        (2, "voter", None),
        (4, "observer", str(DISK)),
    ]
    controllers.list_all(None, False)
    assert "voter, not reachable" in capsys.readouterr().out


def test_a_vote_is_given_and_taken(admin: Mock, capsys: Any) -> None:
    controllers.add(None, 4)
    controllers.remove(None, 2)
    admin.add_controller.assert_called_once_with(4)
    admin.remove_controller.assert_called_once_with(2)
    assert "controller-4 votes now" in capsys.readouterr().out
