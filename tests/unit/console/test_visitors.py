"""Who may use the console, and for how long."""

import asyncio
import re
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import httpx
import pytest
import uvicorn
from harness.console_browser import browser
from harness.kafka_listener import soon
from harness.klamm_command import run_klamm
from klamm.base import login_rate_limit
from klamm.cli import console
from klamm.client import AsyncAdmin
from klamm.console import site
from klamm.console import visitors as visitors_module
from klamm.console.pages import live_records
from klamm.console.visitors import ROOTS, VISIT_S_MAX, Visitors, Workspace
from klamm.proto.errors import SaslAuthenticationFailedError


async def test_a_visit_ends_when_its_browser_has_asked_for_nothing_for_long() -> None:
    """Even if nobody else has come in since."""

    visitors = Visitors({"bootstrap_servers": "127.0.0.1:1"}, None, with_login=False)
    async with browser(visitors, follow_redirects=False) as client:
        await client.get(f"/?token={visitors.token}")
        (visit,) = visitors._visits.values()
        visit._used_s -= VISIT_S_MAX + 1
        async with visit.request():  # such as an export
            assert (await client.get("/learn")).status_code == 200
        assert (await client.get("/learn")).status_code == 200
        visit._used_s -= VISIT_S_MAX + 1
        assert (await client.get("/learn")).headers["location"] == "/login"
        assert not visitors._visits
    await visitors.close()


def test_the_address_on_the_command_line_of_a_browser_is_good_for_one_visit(monkeypatch: pytest.MonkeyPatch) -> None:
    """Others on the machine can read it there for as long as the browser runs."""
    opened: list[str] = []

    def run(server: uvicorn.Server, sockets: object) -> None:
        async def main() -> None:
            transport = httpx.ASGITransport(cast(Any, server.config.app))
            async with httpx.AsyncClient(transport=transport) as client:
                assert (await client.get(opened[0])).headers["location"].startswith(ROOTS)
            async with httpx.AsyncClient(transport=transport) as another:
                assert (await another.get(opened[0])).headers["location"] == "/login"

        asyncio.run(main())

    monkeypatch.setattr(uvicorn.Server, "run", run)
    monkeypatch.setattr("webbrowser.open", opened.append)
    console._serve("127.0.0.1:1", "127.0.0.1", 0, None, None, login=False, names=[], open_browser=True)
    assert len(opened) == 1


@pytest.fixture
def team(monkeypatch: pytest.MonkeyPatch) -> Visitors:
    """A console with logins, at a cluster in which every user has the password "right"."""

    def admin(workspace: Workspace) -> AsyncAdmin:
        async def check_connection() -> None:
            if workspace.settings["sasl_plain_password"] != "right":
                raise SaslAuthenticationFailedError("wrong")

        return cast(AsyncAdmin, SimpleNamespace(check_connection=check_connection))

    monkeypatch.setattr(Workspace, "admin", admin)
    monkeypatch.setattr(Workspace, "begin", lambda _: None)
    return Visitors({"bootstrap_servers": "127.0.0.1:1"}, None, with_login=True)


ANN = {"user": "ann", "password": "right"}


@pytest.mark.hole("22-cookie-path")
async def test_the_cookie_goes_to_no_address_that_others_know(team: Visitors) -> None:
    async with browser(team) as client, browser(team) as stranger:
        await client.post("/login", data=ANN)
        assert "cookie" in client.build_request("GET", "/learn").headers
        for path in ("/", "/learn", ROOTS, f"{ROOTS}guessed/"):
            assert "cookie" not in client.build_request("GET", f"http://console:9999{path}").headers
            assert client.base_url.path.rstrip("/") not in (await stranger.get(path)).text
        shared = await stranger.get(f"{client.base_url}learn")
        assert shared.url.path == "/login"
        assert (await stranger.post(shared.url, data=ANN)).url == f"{stranger.base_url}learn"
        assert stranger.base_url != client.base_url


def test_no_page_links_to_an_address_outside_of_its_visit() -> None:
    for path in (*site.STATIC.glob("*.js"), *site.STATIC.with_name("templates").iterdir()):
        found = re.findall(r"""(?:href ?= ?|action=|fetch\(|EventSource\()["`]/(?!static/).*""", path.read_text())
        assert not found, f"{path.name}: begin these with `root`"


@pytest.mark.parametrize("header", [{}, {"Origin": "https://console"}, {"X-Forwarded-Proto": "https"}])
async def test_behind_a_proxy_with_tls_the_cookie_needs_tls(team: Visitors, header: dict[str, str]) -> None:
    response = await browser(team, follow_redirects=False).post("/login", data=ANN, headers=header)
    assert ("Secure" in response.headers["set-cookie"].split("; ")) == bool(header)


@pytest.mark.hole("38-cross-site-login")
@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({"Origin": "https://evil.example"}, 403),
        ({"Origin": "http://console"}, 303),
        ({"Origin": "http://console:3000"}, 403),
        ({"Origin": "null"}, 403),
        ({"Origin": "https://console:3000", "Sec-Fetch-Site": "same-site"}, 403),
        ({"Origin": "https://proxy.example", "Sec-Fetch-Site": "same-origin"}, 303),
    ],
)
async def test_another_site_cannot_log_a_browser_in(team: Visitors, headers: dict[str, str], status: int) -> None:
    response = await browser(team, follow_redirects=False).post("/login", data=ANN, headers=headers)
    assert (response.status_code, "set-cookie" in response.headers) == (status, status == 303)


@pytest.mark.hole("23-unlimited-guesses")
async def test_passwords_cannot_be_tried_without_end(team: Visitors, caplog: pytest.LogCaptureFixture) -> None:
    async def status(address: str, user: str, password: str = "wrong") -> int:
        async with browser(team, follow_redirects=False, address=address) as client:
            return (await client.post("/login", data={"user": user, "password": password})).status_code

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(login_rate_limit, "WINDOW_S", 1e9)
        patch.setattr(login_rate_limit, "DELAY_S_MAX", 0)
        assert await status("10.0.0.1", "ann", "right") == 303
        for address in ("10.0.1.0", "10.0.0.1"):
            at_once = [status(address, "ann") for _ in range(login_rate_limit.FAILURES_PER_USER_MAX + 2)]
            assert sorted(await asyncio.gather(*at_once))[-3:] == [200, 429, 429]
        assert await status("10.0.1.0", "ann", "right") == 429
        assert await status("10.0.0.2", "ann", "right") == 303, "nothing has failed there"
        assert await status("10.0.0.1", "ann", "right") == 303, "she has logged in from there before"
    assert "console_login_failed user='ann' address='10.0.1.0'" in caplog.text


def test_one_address_cannot_try_many_users_until_its_failures_are_old() -> None:
    limiter, limit = login_rate_limit.LoginRateLimit(), login_rate_limit.FAILURES_PER_ADDRESS_MAX
    assert (
        sum(limiter.admit(login_rate_limit.Attempt(0.0, f"user-{number}", "there", 0)) for number in range(50)) == limit
    )
    assert limiter.admit(login_rate_limit.Attempt(login_rate_limit.WINDOW_S, "ann", "there", 0))


@pytest.mark.buffers("console visits")
async def test_the_logins_of_one_user_end_no_visit_of_another(team: Visitors, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(visitors_module, "VISITS_MAX", 3)
    admin = await team.log_in("admin", "right", "")
    for _ in range(5):
        await team.log_in("ann", "right", "")
    assert await team.find(admin.cookie) is admin and len(team._visits) == 3


@pytest.mark.hole("23-live-views")
async def test_logging_out_takes_the_form_token_and_ends_searches(
    team: Visitors, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def never(*_: object) -> None:
        await asyncio.Event().wait()

    monkeypatch.setattr(live_records, "described_topic", never)

    async with browser(team) as client:
        await client.post("/login", data=ANN)
        (visit,) = team._visits.values()
        live = asyncio.create_task(client.get("/topics/orders/messages/live"))
        await soon(lambda: visit._requests)
        assert (await client.post("/logout")).status_code == 403 and not live.done()
        assert (await client.post("/logout", data={"token": visit.form_token})).url.path == "/login"
        await soon(live.done)
        assert live.result().url.path == "/login"


def test_a_shared_console_starts_without_a_password_of_its_own(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr(uvicorn.Server, "run", lambda *_, **__: None)
    settings = tmp_path / "console.properties"
    settings.write_text("security.protocol=SASL_SSL\n")
    command = ("console", "--login", "--port", "0", "--bootstrap-servers", "127.0.0.1:1")
    done = run_klamm(*command, folder=tmp_path, environment={"KLAMM_CLIENT_CONFIG": str(settings)}, is_known=True)
    assert done.returncode == 0, done.stderr
    assert "http://127.0.0.1:" in done.stdout


async def test_a_link_keeps_its_query_at_the_login(team):
    async with browser(team, follow_redirects=False) as client:
        login = await client.get("/visit/old/groups/a%3Fb?text=M%C3%BCller+%26+Co&start=oldest")
        welcome = await client.post(login.headers["location"], data=ANN)
    await team.close()
    assert welcome.headers["location"].endswith("/groups/a%3Fb?text=M%C3%BCller+%26+Co&start=oldest")
