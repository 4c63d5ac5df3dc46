"""The live page says what does not work now, and what to do."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from harness.console_browser import browser
from harness.fake_admin import broker_info, partition_info, topic_info
from harness.kafka_listener import soon
from klamm.client.structs import ClusterInfo
from klamm.console import site
from klamm.console.visitors import Visitors
from klamm.console.watch.watcher import Watcher
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response


def test_the_watcher_reports_outages() -> None:
    admin = AsyncMock()
    admin.describe_cluster.return_value = ClusterInfo("id", 1, (broker_info(1), broker_info(3, fenced=True)), None, 0)
    admin.describe_topics.return_value = [topic_info(partition_info(leader=None, isr=(3,)))]
    admin.list_offsets.return_value = {}
    (outage,) = asyncio.run(Watcher(lambda: admin)._look()).outages
    assert outage.startswith("Bring back broker 3: nobody can write to orders-0")


def test_a_page_that_times_out_names_the_outage(monkeypatch: pytest.MonkeyPatch) -> None:
    async def page(_: Request) -> Response:
        await asyncio.Event().wait()
        raise AssertionError("nothing comes")

    monkeypatch.setattr(site, "_FAIL_FAST_S", 0)
    workspace = SimpleNamespace(watcher=SimpleNamespace(problem="Bring back broker 2."))
    request = Request({"type": "http", "state": {"visit": SimpleNamespace(workspace=workspace)}})
    with pytest.raises(HTTPException, match="Bring back broker 2"):
        asyncio.run(site.failing_fast(page)(request))  # type: ignore[arg-type]


async def test_pages_do_not_wait_for_a_cluster_that_is_gone() -> None:
    """Each of their requests would be tried again for ten minutes here."""

    visitors = Visitors({"bootstrap_servers": "127.0.0.1:1", "request_timeout_ms": 600_000}, None, with_login=False)
    async with browser(visitors) as client:
        await client.get(f"/?token={visitors.token}")
        for page in ("/topics", "/topics/orders/messages", "/groups/billing", "/clients", "/brokers", "/access"):
            response = await client.get(page)
            assert response.status_code == 502 and "The cluster does not answer: no broker" in response.text
        watcher = visitors._own.watcher
        await soon(lambda: "no broker responds" in watcher.problem)
    await visitors.close()
