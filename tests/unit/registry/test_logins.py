"""How logins are remembered and rate-limited, and what is refused before a request reaches the API."""

from __future__ import annotations

import asyncio
import base64
from typing import Any

import httpx
import pytest
from klamm.proto.errors import NodeNotReadyError
from klamm.registry.brokers import Credentials, LoginRefusedError
from klamm.registry.errors import RegistryError
from klamm.registry.logins import Logins
from klamm.registry.metrics import RequestMetrics
from klamm.registry.middleware import IS_LOOPBACK, RequestMiddleware
from klamm.transport.login_rate_limit import FAILURES_PER_USER_MAX, WINDOW_S
from starlette.responses import Response


class Cluster:
    """Knows one password, and stands in for the clock."""

    needs_login = True

    def __init__(self) -> None:
        self.password, self.is_up, self.checks, self.now_s = "right", True, 0, 0.0
        stand_in: Any = self
        self.logins = Logins(stand_in, 10, lambda: self.now_s)

    async def principal_of(self, credentials: Credentials) -> str:
        self.checks += 1
        await asyncio.sleep(0)
        if not self.is_up:
            raise NodeNotReadyError("down")
        if credentials.password != self.password:
            raise LoginRefusedError("wrong")
        return f"User:{credentials.user}"

    def statuses(self, *passwords: str, host: str = "10.0.0.1") -> list[int]:
        """Of requests at the same time."""

        async def status(password: str) -> int:
            try:
                await self.logins.caller(f"Basic {base64.b64encode(f'ann:{password}'.encode()).decode()}", None, host)
            except RegistryError as error:
                return error.code.status
            return 200

        async def all_at_once() -> list[int]:
            return await asyncio.gather(*map(status, passwords))

        return asyncio.run(all_at_once())


def test_a_login_is_checked_once_and_ends_with_the_cache() -> None:
    cluster = Cluster()
    assert cluster.statuses(*["right"] * 50) == [200] * 50
    cluster.password, cluster.now_s = "new", 9.9
    assert (cluster.statuses("right"), cluster.checks) == ([200], 1)
    cluster.now_s = 10
    assert cluster.statuses("right", "new") == [401, 200]


def test_guesses_are_rate_limited_and_the_cache_does_not_tell_the_right_one(caplog: pytest.LogCaptureFixture) -> None:
    cluster = Cluster()
    assert cluster.statuses("right") + cluster.statuses("right", host="10.0.0.2") == [200, 200]
    assert cluster.statuses(*(f"guess-{number}" for number in range(50))).count(401) == FAILURES_PER_USER_MAX
    assert cluster.statuses("right") + cluster.statuses("right", host="10.0.0.2") == [429, 200]
    cluster.now_s = WINDOW_S
    assert cluster.statuses("right") == [200]
    assert "user='ann' address=10.0.0.1" in caplog.text
    assert "guess" not in caplog.text


@pytest.mark.parametrize(("password", "is_up", "status"), [("old", True, 401), ("right", False, 503)])
def test_an_old_password_or_an_outage_locks_nobody_out(password: str, is_up: bool, status: int) -> None:
    cluster = Cluster()
    cluster.is_up = is_up
    for _ in range(2 * FAILURES_PER_USER_MAX):
        assert cluster.statuses(password) == [status]
        cluster.now_s += 2
    cluster.is_up = True
    assert cluster.statuses("right") == [200]


@pytest.mark.parametrize("header", [None, "", "Basic", "Basic !", "Basic /w==", "Basic YW5uOg==", "Digest YTpi"])
def test_a_header_that_is_no_login_is_refused_without_asking_the_cluster(header: str | None) -> None:
    cluster = Cluster()
    with pytest.raises(RegistryError, match="Log in as a user of the cluster"):
        asyncio.run(cluster.logins.caller(header, None, "10.0.0.1"))
    assert cluster.checks == 0


@pytest.mark.parametrize(
    ("method", "headers", "is_loopback", "status"),
    [
        ("POST", {"host": "localhost:8081"}, True, 200),
        ("POST", {"host": "[::1]:8081"}, True, 200),
        ("GET", {"host": "Schemas.example.com"}, True, 200),
        ("GET", {"host": "evil.example:8081"}, True, 421),
        ("GET", {"host": "any.example:8081"}, False, 200),
        ("POST", {"host": "localhost", "origin": "https://evil.example"}, True, 403),
        ("DELETE", {"host": "localhost", "origin": "null"}, False, 403),
    ],
)
def test_web_sites_are_kept_out(method: str, headers: dict[str, str], is_loopback: bool, status: int) -> None:
    middleware = RequestMiddleware(Response(), lambda: None, ["schemas.example.com"], RequestMetrics())

    async def app(scope: Any, receive: Any, send: Any) -> None:
        await middleware({**scope, IS_LOOPBACK: is_loopback}, receive, send)

    async def ask() -> int:
        async with httpx.AsyncClient(transport=httpx.ASGITransport(app)) as client:
            return (await client.request(method, "http://localhost/subjects", headers=headers)).status_code

    assert asyncio.run(ask()) == status
