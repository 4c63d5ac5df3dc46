"""What visitors can make the console hold, with the server that `klamm console` runs."""

import asyncio
import socket
from typing import Any

import httpx
import pytest
import uvicorn
from harness.kafka_listener import soon
from klamm.client import AsyncAdmin
from klamm.console import app
from klamm.console.visitors import Visitors, Workspace
from klamm.transport.http_limits import HttpLimits
from starlette.exceptions import HTTPException


@pytest.mark.buffers("console_readers")
async def test_a_user_has_only_so_many_searches_at_a_time(monkeypatch: pytest.MonkeyPatch) -> None:
    async def connected(_: object) -> None: ...

    async def never(*_: Any) -> None:
        await may_end.wait()
        raise HTTPException(404)

    may_end = asyncio.Event()
    monkeypatch.setattr(app, "READERS_MAX", 4)
    monkeypatch.setattr(Workspace, "begin", lambda _, **__: None)
    monkeypatch.setattr(AsyncAdmin, "check_connection", connected)
    monkeypatch.setattr(AsyncAdmin, "describe_topics", never)
    visitors, limits = Visitors({"bootstrap_servers": "127.0.0.1:1"}, None, with_login=False), HttpLimits(9)
    application = app.make_app(visitors, ["127.0.0.1"])
    server = uvicorn.Server(uvicorn.Config(application, http=limits.protocol(), ws="none", log_config=None))
    with socket.create_server(("127.0.0.1", 0)) as listening:
        serving = asyncio.create_task(server.serve([listening]))
        async with httpx.AsyncClient(base_url=f"http://127.0.0.1:{listening.getsockname()[1]}") as client:
            root = (await client.get("/", params={"token": visitors.token})).headers["location"]
            page = f"{root}topics/t/messages"
            searches = [asyncio.create_task(client.get(page)) for _ in range(2)]
            await soon(lambda: application.state.readers.total == 2)
            assert (await client.get(page)).status_code == 429
            assert limits.connections.total == 3 and not limits.connections.held_by("127.0.0.1")
            may_end.set()
            await asyncio.gather(*searches)
            await soon(lambda: not application.state.readers.total)
        await soon(lambda: not limits.connections.total)
        server.should_exit = True
        await serving
