"""Users, their passwords, and quotas on the page of the console."""

from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest
from harness.console_browser import browser
from klamm.client.admin.security import ClientQuota
from klamm.console.visitors import Visit, Visitors
from klamm.proto.errors import ErrorCode, error_for


@pytest.mark.parametrize(
    ("user", "said"), [("bob", "new password."), ("ann", "new password. The console now uses it.")]
)
async def test_a_password_is_taken_as_it_is(user: str, said: str, monkeypatch: pytest.MonkeyPatch) -> None:
    given = []

    async def set_password(*arguments: str) -> None:
        given.append(arguments)

    async def check_connection() -> None:
        pass

    admin: Any = SimpleNamespace(set_password=set_password, check_connection=check_connection)
    monkeypatch.setattr(Visit, "admin", lambda _: admin)

    visitors = Visitors({"bootstrap_servers": "127.0.0.1:1"}, None, with_login=False)
    async with browser(visitors, follow_redirects=False) as client:
        await client.get(f"/?token={visitors.token}")
        (visit,) = visitors._visits.values()
        monkeypatch.setattr(visit, "user", "ann")
        monkeypatch.setattr(visit.workspace, "change_password", lambda password: set_password("ann", password))
        form = {"token": visit.form_token, "user": user, "password": " se cret "}
        response = await client.post("/access/users", data=form, headers={"Accept": "application/json"})
        assert response.json()["text"] == f"{user} can log in with the {said}"
    await visitors.close()
    assert given == [(user, " se cret ")]


@pytest.mark.parametrize(
    ("response", "shown"),
    [
        ([ClientQuota({"client-id": "<b>"}, {"producer_byte_rate": 1e7})], "client id &lt;b&gt;</td>"),
        ([], "Set a quota"),
        (error_for(ErrorCode.CLUSTER_AUTHORIZATION_FAILED, "no"), "the permission DescribeConfigs"),
    ],
)
async def test_quotas_are_shown_to_those_who_may_see_them(
    response: object, shown: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    admin = AsyncMock()
    admin.describe_acls.return_value = admin.describe_user_scram_credentials.return_value = []
    admin.describe_client_quotas.side_effect = [response]
    monkeypatch.setattr(Visit, "admin", lambda _: admin)

    visitors = Visitors({"bootstrap_servers": "127.0.0.1:1"}, None, with_login=False)
    async with browser(visitors, follow_redirects=False) as client:
        await client.get(f"/?token={visitors.token}")
        page = await client.get("/access")
        assert page.status_code == 200 and shown in page.text
    await visitors.close()
