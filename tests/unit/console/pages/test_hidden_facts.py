"""Brokers leave out what a visitor may not see, so pages must not take an empty answer for a zero."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from harness.console_browser import browser
from klamm.console.visitors import Visit, Visitors
from klamm.console.watch.history import Lag
from klamm.console.watch.sampler import Sampler
from klamm.console.watch.watcher import Watcher

GROUP = SimpleNamespace(group_id="shop", type="consumer", state="Empty", members=[], coordinator=1)
QUEUE = SimpleNamespace(group_id="jobs", type="share", state="Empty", members=[], coordinator=1)


@pytest.fixture
def admin(monkeypatch):
    """The client of a user who may describe all groups, but no topic."""
    admin = AsyncMock()
    admin.describe_consumer_groups.return_value = {"shop": GROUP}
    admin.describe_share_groups.return_value = {"jobs": QUEUE}
    admin.list_consumer_groups.return_value = admin.list_share_groups.return_value = [QUEUE]
    admin.list_consumer_group_offsets.return_value = admin.list_share_group_offsets.return_value = {}
    admin.list_offsets.return_value = admin.list_offsets_of_groups.return_value = {}
    admin.describe_topics.return_value = []
    admin.describe_transactions.return_value = {}
    admin.list_transactions.return_value = admin.list_open_transactions.return_value = []
    admin.describe_configs.side_effect = lambda resources: dict.fromkeys(resources, ())
    admin.count_scheduled.return_value = 0
    admin.count_dead_letters.return_value = None
    monkeypatch.setattr(Visit, "admin", lambda _: admin)
    monkeypatch.setattr(Watcher, "without_leader", AsyncMock(return_value=set()))
    return admin


async def page_text(path, **settings):
    visitors = Visitors({"bootstrap_servers": "127.0.0.1:1", **settings}, None, with_login=False)
    async with browser(visitors, follow_redirects=False) as client:
        await client.get(f"/?token={visitors.token}")
        page = await client.get(path)
    await visitors.close()
    assert page.status_code == 200
    return page.text


@pytest.mark.parametrize(
    ("path", "said", "not_said"),
    [
        ("/groups/shop", "total lag is not known", 'class="lag">0<'),
        ("/queues/jobs", "jobs are not known", "Waiting</dt><dd>0<"),
        ("/queues", '<td class="number">?</td>', ">0</td>"),
        ("/transactions", "other topics are not known", "No partition has an open transaction"),
    ],
)
async def test_pages_say_what_is_not_known(admin, path, said, not_said):
    text = await page_text(path)
    assert said in text
    assert not_said not in text


async def test_the_chart_has_no_lag_for_a_queue_with_hidden_topics(admin):
    assert await Sampler(lambda: admin)._lags(admin, {}) == {"jobs": Lag()}


@pytest.mark.parametrize(("user", "is_warned"), [("ann", True), ("bob", False)])
async def test_removing_the_password_of_the_own_login_has_a_warning(admin, user, is_warned):
    admin.describe_acls.return_value = admin.describe_client_quotas.return_value = []
    admin.describe_user_scram_credentials.return_value = [SimpleNamespace(user=user, mechanism="SCRAM-SHA-512")]
    login = {"security_protocol": "SASL_PLAINTEXT", "sasl_plain_username": "ann", "sasl_plain_password": "secret"}
    assert ("your own login" in await page_text("/access", **login)) == is_warned
