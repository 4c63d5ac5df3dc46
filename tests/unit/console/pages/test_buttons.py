"""A button changes only what its confirmation showed, and only for a form of the visit."""

import asyncio
import threading
import tomllib
from collections.abc import Awaitable, Callable
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, MagicMock
from uuid import uuid4

import httpx
import pytest
from harness.console_browser import browser
from klamm.client.admin.security import ClientQuota
from klamm.client.structs import Problem, ProblemList
from klamm.console.pages import dead_letters, learn
from klamm.console.pages.repairs import repair_of
from klamm.console.visitors import Visit, Visitors
from klamm.controller.elections.leaderless import Reason, Wait
from klamm.controller.elections.wording import why_it_waits
from klamm.proto.errors import GroupAuthorizationFailedError, KafkaTimeoutError, TopicAlreadyExistsError

DAMAGED = Problem("unrepairable", "Accept the loss with `klamm partitions give-up-damaged orders 0`.", "orders", 0)
LEADERLESS = Problem("election_waits", why_it_waits("orders", 0, Wait(Reason.NO_RECORDS, ()), {}), "orders", 0)
NO_OBJECT = Problem("bucket_damaged", "Give them up with klamm topics trim.", "orders", 0, end_offset=7)


@pytest.fixture
def admin(monkeypatch: pytest.MonkeyPatch) -> AsyncMock:
    admin = AsyncMock()
    monkeypatch.setattr(Visit, "admin", lambda _: admin)
    return admin


async def ask(request: Callable[[httpx.AsyncClient, str], Awaitable[httpx.Response]]) -> httpx.Response:
    visitors = Visitors({"bootstrap_servers": "127.0.0.1:1"}, None, with_login=False)
    async with browser(visitors, follow_redirects=False) as client:
        await client.get(f"/?token={visitors.token}")
        (visit,) = visitors._visits.values()
        response = await request(client, visit.form_token)
    await visitors.close()
    return response


async def post(address: str, **fields: str) -> httpx.Response:
    headers = {"Accept": "application/json"}
    return await ask(lambda client, token: client.post(address, data={"token": token, **fields}, headers=headers))


@pytest.mark.parametrize(
    "address",
    [
        "/dead-letters/retry/mails",
        "/dead-letters/discard/mails",
        "/queues",
        "/queues/dead-letter-topic",
        "/access/quotas",
        "/access/quotas/remove",
        "/topics/orders/repair",
    ],
)
@pytest.mark.usefixtures("admin")
async def test_a_form_of_another_site_is_refused(address: str) -> None:
    assert (await post(address, token="guessed")).status_code == 403


@pytest.mark.parametrize(
    ("fault", "method"), [(DAMAGED, "give_up_damaged"), (LEADERLESS, "elect_leaders"), (NO_OBJECT, "delete_records")]
)
async def test_a_repair_needs_the_name_of_the_topic_and_the_same_fault(
    admin: AsyncMock, fault: Problem, method: str
) -> None:
    admin.describe_cluster.return_value = SimpleNamespace(problems=ProblemList((fault,)))
    admin.give_up_damaged.return_value, admin.elect_leaders.return_value = [(3, 7)], {}
    form = {"partition": "0", "message": fault.message, "confirmation": "orders"}
    for mistake in ({"confirmation": ""}, {"partition": "1"}, {"message": "an earlier " + fault.message}):
        assert (await post("/topics/orders/repair", **form | mistake)).json()["is_error"]
    assert not (await post("/topics/orders/repair", **form)).json()["is_error"]
    getattr(admin, method).assert_awaited_once()


@pytest.mark.usefixtures("admin")
async def test_a_double_click_does_not_interrupt_a_retry(monkeypatch: pytest.MonkeyPatch) -> None:
    """The second producer would abort the first one's transaction, whose jobs read_uncommitted consumers get twice."""
    both_inside, overlaps = threading.Barrier(2), []

    def send_back(**_: object) -> SimpleNamespace:
        try:
            both_inside.wait(0.3)
            overlaps.append(True)
        except threading.BrokenBarrierError:
            overlaps.append(False)
        return SimpleNamespace(jobs=0, lost=[])

    async def click_twice(client: httpx.AsyncClient, token: str) -> httpx.Response:
        form = {"token": token, "topic_id": str(uuid4()), "offsets": "0:0:5"}
        return (await asyncio.gather(*(client.post("/dead-letters/retry/mails", data=form) for _ in range(2))))[0]

    monkeypatch.setattr(dead_letters, "Admin", MagicMock())
    monkeypatch.setattr(dead_letters, "DeadLetters", lambda *_, **__: SimpleNamespace(send_back=send_back))
    await ask(click_twice)
    assert overlaps == [False, False]


def test_a_fault_that_will_pass_has_no_button() -> None:
    assert repair_of(Problem("election_waits", why_it_waits("orders", 0, Wait(Reason.GRACE, (2,)), {}))) is None


async def test_a_quota_that_has_changed_is_not_removed(admin: AsyncMock) -> None:
    admin.describe_client_quotas.return_value = [ClientQuota({"user": None}, {"request_percentage": 50.0})]
    for seen in (20, 50):
        await post("/access/quotas/remove", key="request_percentage", quota=f'[{{"user": null}}, {seen}]')
    admin.alter_client_quotas.assert_awaited_once_with([ClientQuota({"user": None}, {"request_percentage": None})])


async def test_a_quota_is_set_for_what_is_named(admin: AsyncMock) -> None:
    form = {"key": "producer_byte_rate", "limit": "1MB"}
    assert (await post("/access/quotas", **form)).json()["is_error"]
    await post("/access/quotas", **form, **{"user": "User:shop", "client-id": "<default>"})
    quota = ClientQuota({"user": "shop", "client-id": None}, {"producer_byte_rate": 1e6})
    admin.alter_client_quotas.assert_awaited_once_with([quota])


async def test_creating_a_queue_leaves_an_existing_one_alone_and_reports_a_refusal(admin: AsyncMock) -> None:
    admin.list_share_groups.return_value = [SimpleNamespace(group_id="mails")]
    admin.describe_configs.side_effect = GroupAuthorizationFailedError()
    assert "exists already" in (await post("/queues", name="mails")).json()["text"]
    assert "you lack a permission" in (await post("/queues", name="bills")).json()["text"]
    admin.ensure_queue.assert_not_awaited()


@pytest.mark.parametrize(
    ("name", "is_found"), [("security/access", True), ("contributing/rules", True), ("index", False)]
)
async def test_only_the_linked_pages_of_the_documentation_are_served(name: str, is_found: bool) -> None:
    assert ((await ask(lambda client, _: client.get(f"/docs/{name}"))).status_code < 400) == is_found


def test_the_linked_pages_of_the_documentation_are_in_the_wheel_and_in_the_image():
    root = Path(__file__).parents[4]
    pages = {f"docs/{name}.md" for name in learn._DOCUMENTS}
    settings = tomllib.loads((root / "pyproject.toml").read_text())
    assert pages <= set(settings["tool"]["setuptools"]["package-data"]["klamm"])
    assert pages <= {line.removeprefix("!") for line in (root / ".dockerignore").read_text().splitlines()}


@pytest.mark.parametrize(
    ("error", "said"), [(TopicAlreadyExistsError(), "Nothing was changed: "), (KafkaTimeoutError(), "It is not known")]
)
async def test_a_refusal_is_told_apart_from_a_missing_answer(admin, error, said):
    admin.create_topics.side_effect = error
    assert (
        (await post("/topics", name="orders", partitions="1", replication_factor="1")).json()["text"].startswith(said)
    )


async def test_a_refusal_in_a_change_of_several_steps_does_not_claim_that_nothing_was_changed(admin):
    admin.list_share_groups.return_value = []
    admin.describe_configs.return_value = {"mails": []}
    admin.ensure_queue.side_effect = GroupAuthorizationFailedError()
    assert "at least in part" in (await post("/queues", name="mails")).json()["text"]
