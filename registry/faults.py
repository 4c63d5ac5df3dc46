"""The schema registry of a test cluster: it reports its requests to the control server, and takes faults from it.

Only a registry that was started with `--testing` imports this. `faults/agent/` applies the faults, as for brokers.
"""

import asyncio
import base64
import contextlib
import json
import time
from collections.abc import Awaitable
from dataclasses import replace
from pathlib import Path
from typing import Final, NamedTuple, override
from urllib.parse import parse_qs, unquote

from starlette.types import ASGIApp, Message, Receive, Scope, Send

from ..base.background import start_awaited
from ..faults.agent.agent import ActiveFault, Agent
from ..faults.fault_rule import FaultRule
from ..faults.registry_apis import REGISTRY_ID, registry_api_of, status_of, topic_of
from ..faults.seen_request import SeenPartition, SeenRequest
from ..proto.kafka_types import ConnectionDropError

_BODY_BYTES_MAX: Final = 64 << 20
"""Larger than the registry's own limit, so that it refuses a body that was truncated here."""


class RegistryAgent(Agent):
    """The fault agent of a registry. Unlike a broker's, it ignores faults that name no API, which mean Kafka's."""

    def __init__(self, control_socket: Path) -> None:
        super().__init__(REGISTRY_ID, control_socket, end_fetches=lambda: None)

    @override
    def faults_for(self, request: SeenRequest) -> list[ActiveFault]:
        return [fault for fault in super().faults_for(request) if fault.rule.selector.is_for_registry]

    def wrap(self, app: ASGIApp) -> ASGIApp:
        """Returns the application with faults. Nothing may be put around it, because it closes connections."""
        return _FaultyApp(app, self)


class _FaultyApp:
    def __init__(self, app: ASGIApp, agent: Agent) -> None:
        self._app = app
        self._agent = agent

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        request = _seen(scope) if scope["type"] == "http" else None
        if request is None or self._agent.ignores(request.client):
            await self._app(scope, receive, send)
        elif (body := await _read_body(receive)) is not None:
            await self._respond(self._agent.stream().serve(request, _Call(self._app, scope, body)), receive, send)

    async def _respond(self, served: asyncio.Future[_Response], receive: Receive, send: Send) -> None:
        left = start_awaited(_disconnect(receive))
        try:
            await asyncio.wait((served, left), return_when=asyncio.FIRST_COMPLETED)
            if served.done() and not served.cancelled():
                status, headers, body = served.result()
                await send({"type": "http.response.start", "status": status, "headers": headers})
                await send({"type": "http.response.body", "body": body})
        except ConnectionDropError:
            # ASGI has no message for this. `send` is a method of uvicorn's object for the request.
            send.__self__.transport.abort()  # type: ignore[attr-defined]
            await left
        finally:
            served.cancel()
            left.cancel()


class _Response(NamedTuple):
    status: int
    headers: list[tuple[bytes, bytes]]
    body: bytes


class _Call:
    """See `faults.agent.call.Call`."""

    def __init__(self, app: ASGIApp, scope: Scope, body: bytes) -> None:
        self._app = app
        self._scope = scope
        self._unread = [{"type": "http.request", "body": body}]

    async def start(self) -> _Response:
        sent: list[Message] = []

        async def keep(message: Message) -> None:
            sent.append(message)

        await self._app(self._scope, self._receive, keep)
        first, *parts = sent
        return _Response(first["status"], first.get("headers", []), b"".join(part.get("body", b"") for part in parts))

    async def _receive(self) -> Message:
        """Hides a client's disconnect from the application, so that the work continues."""
        return self._unread.pop() if self._unread else await asyncio.Future[Message]()

    def can_fail(self, rule: FaultRule) -> bool:
        return True

    def refuse(self, rule: FaultRule) -> Awaitable[_Response]:
        return asyncio.sleep(0, _error(rule))

    def with_error(self, response: _Response, rule: FaultRule) -> _Response:
        return _error(rule)

    def with_throttle(self, response: _Response, pause_ms: int) -> _Response:
        return response

    def describe(self, request: SeenRequest, response: _Response) -> SeenRequest:
        if response.status < 400:
            return request
        code = response.status
        with contextlib.suppress(ValueError, KeyError, TypeError):
            code = json.loads(response.body)["error_code"]
        return replace(request, error=str(code))


def _error(rule: FaultRule) -> _Response:
    code = str(rule.action.error)
    body = json.dumps({"error_code": int(code), "message": f"A test has added this fault: {rule.as_code()}"}).encode()
    headers = [(b"content-type", b"application/vnd.schemaregistry.v1+json"), (b"content-length", b"%d" % len(body))]
    return _Response(status_of(code) or 500, headers, body)


def _seen(scope: Scope) -> SeenRequest | None:
    named = registry_api_of(scope["method"], scope["raw_path"].decode("latin-1"))
    if named is None:
        return None
    api, in_path = named
    subject = unquote(in_path or "") or parse_qs(scope["query_string"].decode("latin-1")).get("subject", [""])[0]
    topic = unquote(scope["path"].rpartition("/")[2]) if api == "GetAssociations" else topic_of(subject)
    headers = dict(scope["headers"])
    return SeenRequest(
        began=time.monotonic(),
        answered=None,
        broker=REGISTRY_ID,
        connection=scope["client"][1],
        api=api,
        version=None,
        client=headers.get(b"user-agent", b"").decode("latin-1"),
        user=_user(headers.get(b"authorization", b"")),
        subject=subject or None,
        partitions=() if topic is None else (SeenPartition(topic=topic),),
        outcome="pending",
    )


def _user(authorization: bytes) -> str | None:
    """Returns the name that a client gives for a Basic login. Without a colon, it could be a secret."""
    scheme, _, login = authorization.partition(b" ")
    with contextlib.suppress(ValueError):
        user, colon, _ = base64.b64decode(login).decode().partition(":")
        if colon and scheme.lower() == b"basic":
            return user
    return None


async def _read_body(receive: Receive) -> bytes | None:
    """Returns None if the client has left."""
    body = bytearray()
    while (message := await receive())["type"] == "http.request":
        body += message.get("body", b"")
        if not message.get("more_body") or len(body) > _BODY_BYTES_MAX:
            return bytes(body)
    return None


async def _disconnect(receive: Receive) -> None:
    while (await receive())["type"] != "http.disconnect":
        pass
