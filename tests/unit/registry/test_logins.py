"""How logins are remembered and rate-limited, and what is refused before a request reaches the API."""

import asyncio
import base64
from contextlib import suppress
from pathlib import Path
from typing import Any

import httpx
import pytest
from harness.virtual_loop import VirtualLoop, run_virtual
from klamm.base.login_rate_limit import (
    DELAY_S_MAX,
    FAILURES_PER_ADDRESS_MAX,
    FAILURES_PER_USER_MAX,
    REFUSALS_PER_USER_MAX,
    WINDOW_S,
)
from klamm.proto.errors import NodeNotReadyError
from klamm.registry.brokers import Credentials, LoginRefusedError
from klamm.registry.errors import RegistryError
from klamm.registry.logins import _CHECKS_AT_ONCE_MAX, Logins
from klamm.registry.metrics import RequestMetrics
from klamm.registry.middleware import CERTIFICATE, RequestMiddleware, with_cors
from klamm.registry.password_file import PasswordFile
from klamm.registry.settings import RegistrySettings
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

    def statuses(self, *passwords: str, host: str = "10.0.0.1", user: str = "ann") -> list[int]:
        """Of requests at the same time. Sets `waited_s`."""

        async def status(password: str) -> int:
            try:
                await self.logins.caller(
                    f"Basic {base64.b64encode(f'{user}:{password}'.encode()).decode()}", None, host
                )
            except RegistryError as error:
                return error.code.status
            return 200

        async def all_at_once(loop: VirtualLoop) -> list[int]:
            self.logins._places = asyncio.Semaphore(_CHECKS_AT_ONCE_MAX)  # each call has its own event loop
            began_s = loop.time()
            statuses = await asyncio.gather(*map(status, passwords))
            self.waited_s = loop.time() - began_s
            return statuses

        return run_virtual(all_at_once)


def test_a_login_is_checked_once_and_ends_with_the_cache() -> None:
    cluster = Cluster()
    assert cluster.statuses(*["right"] * 50) == [200] * 50
    cluster.password, cluster.now_s = "new", 9.9
    assert (cluster.statuses("right"), cluster.checks) == ([200], 1)
    cluster.now_s = 10
    assert cluster.statuses("right", "new") == [401, 200]


def guesses(count: int) -> list[str]:
    return [f"guess-{number}" for number in range(count)]


def test_guesses_are_rate_limited(caplog: pytest.LogCaptureFixture) -> None:
    cluster = Cluster()
    assert cluster.statuses(*guesses(50)).count(401) == FAILURES_PER_USER_MAX
    assert cluster.statuses("right") == [429]
    cluster.now_s = WINDOW_S
    assert cluster.statuses("right") == [200]
    assert "user='ann' address=10.0.0.1" in caplog.text
    assert "guess-" not in caplog.text


@pytest.mark.hole("32-first-login")
def test_guesses_from_elsewhere_only_delay_a_first_login() -> None:
    cluster = Cluster()
    for number in range(9, 14):
        cluster.statuses(*guesses(50), host=f"127.0.0.{number}")
    assert (cluster.statuses("right", host="127.0.0.21"), cluster.waited_s) == ([200], pytest.approx(DELAY_S_MAX))
    cluster.now_s = 30
    assert (cluster.statuses("right", host="127.0.0.21"), cluster.waited_s) == ([200], 0)
    assert (cluster.statuses("right", host="127.0.0.21", user="bob"), cluster.waited_s) == ([200], 0)


@pytest.mark.hole("32-known-password")
def test_a_password_that_has_worked_stays_good_beside_a_guesser() -> None:
    cluster = Cluster()
    assert cluster.statuses("right") == [200]
    statuses = cluster.statuses(*guesses(30)) + cluster.statuses(*guesses(30), user="bob")
    assert statuses.count(401) == FAILURES_PER_ADDRESS_MAX
    assert cluster.statuses("right") == [200]
    cluster.now_s = 20  # the cache has expired
    assert cluster.statuses("right") == [200]
    cluster.password, cluster.now_s = "new", 40
    assert cluster.statuses("right") + cluster.statuses("right") == [401, 429]


def test_a_password_that_has_worked_cannot_be_guessed_without_end() -> None:
    cluster = Cluster()
    assert cluster.statuses("right") == [200]
    cluster.statuses(*guesses(FAILURES_PER_USER_MAX))
    assert cluster.statuses(*guesses(REFUSALS_PER_USER_MAX), "right")[-1] == 429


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


@pytest.mark.hole("38-registry-in-browser")
@pytest.mark.parametrize(
    ("method", "headers", "status"),
    [
        ("GET", {"host": "evil.example:8081"}, 421),
        ("POST", {"host": "localhost:8081"}, 200),
        ("POST", {"host": "[::1]:8081"}, 200),
        ("GET", {"host": "Schemas.example.com"}, 200),
        ("GET", {"host": "10.0.0.5:8081"}, 200),
        ("GET", {"host": "schema-registry:8081"}, 200),
        ("GET", {"host": "registry.shop_default:8081"}, 200),
        ("GET", {"host": "events-registry.kafka.svc:8081"}, 200),
        ("GET", {"host": "events-registry.kafka.svc.cluster.local.:8081"}, 200),
        ("GET", {"host": "a_b.svc.local.evil.example"}, 421),
        ("GET", {"host": "evil.example."}, 421),
        ("POST", {"host": "localhost", "origin": "https://evil.example"}, 403),
        ("DELETE", {"host": "localhost", "origin": "null"}, 403),
    ],
)
def test_web_sites_are_kept_out(method: str, headers: dict[str, str], status: int) -> None:
    app = RequestMiddleware(Response(), lambda: None, ["schemas.example.com"], RequestMetrics())

    async def ask() -> int:
        async with httpx.AsyncClient(transport=httpx.ASGITransport(app)) as client:
            return (await client.request(method, "http://localhost/subjects", headers=headers)).status_code

    assert asyncio.run(ask()) == status


@pytest.mark.parametrize("is_bug", [True, False])
def test_a_request_without_a_response_is_a_failure_unless_its_client_has_left(is_bug: bool) -> None:
    async def app(*_: object) -> None:
        if is_bug:
            raise LookupError

    metrics = RequestMetrics()
    unused: Any = None
    scope = {"method": "POST", "headers": [(b"host", b"localhost")]}
    with suppress(LookupError):
        asyncio.run(RequestMiddleware(app, lambda: None, [], metrics)(scope, unused, unused))
    assert metrics.has_failed_recently() is is_bug


PAGE = "http://ui.example.com"


@pytest.mark.parametrize(
    ("allowed", "method", "certificate", "status", "origin", "has_credentials"),
    [
        (PAGE, "POST", None, 200, PAGE, True),
        (PAGE, "OPTIONS", None, 200, PAGE, True),
        (PAGE, "DELETE", None, 403, PAGE, True),
        (f"*,{PAGE}", "POST", b"shown", 200, PAGE, True),
        ("*", "POST", None, 200, "*", False),
        ("*", "OPTIONS", None, 200, "*", False),
        ("*", "POST", b"shown", 403, None, False),
        ("*", "GET", b"shown", 200, None, False),
        ("http://*.example.com", "POST", None, 200, PAGE, False),
        ("http://*.example,http://ui.example", "POST", None, 403, None, False),
        ("http://other.example.com", "OPTIONS", None, 403, None, False),
        ("", "GET", None, 200, None, False),
    ],
)
def test_only_allowed_pages_get_cors(
    allowed: str, method: str, certificate: bytes | None, status: int, origin: str | None, has_credentials: bool
) -> None:
    settings = RegistrySettings.from_properties({"bootstrap.servers": "a:1", "access.control.allow.origin": allowed})
    app = with_cors(RequestMiddleware(Response(), lambda: None, [], RequestMetrics()), settings)

    async def listener(scope: Any, *rest: Any) -> None:
        await app(scope | {CERTIFICATE: certificate}, *rest)

    async def ask() -> httpx.Response:
        async with httpx.AsyncClient(transport=httpx.ASGITransport(listener)) as client:
            headers = {"Origin": PAGE, "Access-Control-Request-Method": "POST"}
            return await client.request(method, "http://localhost/subjects", headers=headers)

    response = asyncio.run(ask())
    assert (response.status_code, response.headers.get("Access-Control-Allow-Origin")) == (status, origin)
    assert ("Access-Control-Allow-Credentials" in response.headers) == has_credentials


def with_file(folder: Path, lines: str, roles: str = "admin", realm: str = "Registry") -> Cluster:
    (folder / "users").write_text(lines)
    module = f'org.eclipse.jetty.jaas.spi.PropertyFileLoginModule required file="{folder}/users";'
    (folder / "jaas").write_text(f"Registry {{ {module} }}; Ldap {{ LdapLoginModule required; {module} }};")
    cluster: Any = Cluster()
    cluster.needs_login = False
    users = PasswordFile(str(folder / "jaas"), realm, roles.split(","))
    cluster.logins = Logins(cluster, 10, lambda: cluster.now_s, users=users)
    return cluster  # type: ignore[no-any-return]


@pytest.mark.parametrize(
    ("entry", "password"),
    [
        ("letmein", "letmein"),
        ("MD5", "MD5"),
        ("OBF:1w8t1tvf1w261w8v1w1c1tvn1w8x", "letmein"),
        ("OBF:U12n8U0wjn", "ä"),
        ("MD5:0D107D09F5BBE40CADE3DE5C71E9E9B7", "letmein"),
        ("MD:SHA-1:b7a875fc1ea228b9061041b7cec4bd3c52ab3ce3", "letmein"),
        ("CRYPT:anPmwQBRmPHmI", "letmein"),
    ],
)
def test_a_password_file_takes_the_place_of_the_cluster(entry: str, password: str, tmp_path: Path) -> None:
    cluster = with_file(tmp_path, f"ann: {entry}, reader, admin\n")
    assert cluster.statuses(password, "right", f"x{entry}") == [200, 401, 401]
    assert (cluster.statuses(password, user="bob"), cluster.checks) == ([401], 0)
    assert cluster.statuses(*guesses(20)).count(429) >= 10
    for header, certificate in ((None, None), (None, b"shown"), ("Bearer token", None)):
        with pytest.raises(RegistryError):
            asyncio.run(cluster.logins.caller(header, certificate, "10.0.0.2"))


@pytest.mark.parametrize(
    ("entry", "roles", "status"),
    [("a,reader", "admin", 403), ("a", "*", 403), ("a,", "*", 403), ("a,reader", "*", 200), ("a", "**", 200)],
)
def test_a_user_of_the_file_needs_a_role(entry: str, roles: str, status: int, tmp_path: Path) -> None:
    assert with_file(tmp_path, f"ann={entry}", roles).statuses("a") == [status]


@pytest.mark.parametrize(
    ("entry", "realm"),
    [("a", "Other"), ("a", "Ldap"), *((each, "Registry") for each in ("MD5:ab", "MD:ROT:ab", "OBF:!", "CRYPT:"))],
)
def test_what_cannot_be_checked_lets_nobody_in(entry: str, realm: str, tmp_path: Path) -> None:
    cluster = with_file(tmp_path, f"ann={entry},admin", realm=realm)
    assert cluster.statuses(entry) == [401] and cluster.logins.users and cluster.logins.users.remarks
