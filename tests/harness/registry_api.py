"""The registry's HTTP API in this process, on a topic in memory and in virtual time."""

import asyncio
import json
from collections.abc import Collection
from typing import Any

import httpx
from harness.schemas_topic import SchemasTopic, TopicLog
from harness.virtual_loop import VirtualLoop
from klamm.registry.access import ALLOW_ALL, CALLER, Access, Action
from klamm.registry.app import create_app
from klamm.registry.brokers import Caller
from klamm.registry.permissions import permissions_for
from klamm.registry.store import Store
from klamm.schemas.formats import format_of
from klamm.schemas.registry_client import RegistryClient, RegistrySettings
from klamm.schemas.schema import Difference, Direction, Forms, Schema
from klamm.transport.http_limits import CLIENT


class InlineParser:
    """The real formats, without the sandbox."""

    def __init__(self) -> None:
        self.checks = 0

    async def check(self, schema: Schema) -> Forms:
        self.checks += 1
        return format_of(schema.type).check(schema)

    async def render(self, schema: Schema, form: str) -> str:
        return format_of(schema.type).render(schema, form)

    async def compare(
        self, new: Schema, old: Schema, direction: Direction, *, lenient: bool = False
    ) -> list[Difference]:
        return format_of(new.type).compare(new, old, direction, lenient=lenient)


class User:
    """The `Access` of a user who has logged in, and has all permissions on some topics. An operator may do anything."""

    def __init__(self, name: str, *topics: str, is_operator: bool = False) -> None:
        self.principal, self._names, self._is_operator = f"User:{name}", {*topics, None}, is_operator

    async def allowed(self, scope: Any, action: Action, subjects: Collection[str | None]) -> Collection[str | None]:
        if self._is_operator:
            return subjects
        return [
            each
            for each in subjects
            if any(permission.name in self._names for permission in permissions_for(action, each))
        ]


class RegistryApi:
    """One instance. Call it with a request, such as `api("GET /subjects")`, to get the JSON of a success."""

    def __init__(self, topic: SchemasTopic | None = None, access: Access = ALLOW_ALL, **options: Any) -> None:
        self.topic = topic or SchemasTopic()
        self.topic.grown = asyncio.Event()
        self.store = Store(TopicLog(self.topic), **options)
        self.parser = InlineParser()
        self._loop = VirtualLoop()
        app = create_app(self.store, self.parser, access)
        login = {CALLER: Caller(access.principal, ""), CLIENT: access.principal} if isinstance(access, User) else {}
        transport = httpx.ASGITransport(lambda scope, receive, send: app({**scope, **login}, receive, send))
        self._client = httpx.AsyncClient(transport=transport, base_url="http://registry")

    def __enter__(self) -> RegistryApi:
        try:
            self._loop.run_until_complete(self.store.start())
        except BaseException:
            self._loop.close()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self._loop.run_until_complete(self.store.close())
        self._loop.close()

    def __call__(self, request: str, **body: Any) -> Any:
        response = self.send(request, json=body or None)
        assert response.status_code == 200, response.text
        return response.json()

    def refusal(self, request: str, **body: Any) -> int:
        """The `error_code`, which must fit the status."""
        response = self.send(request, json=body or None)
        assert response.status_code != 200, response.text
        code: int = response.json()["error_code"]
        assert str(code).startswith(str(response.status_code))
        return code

    def send(self, request: str, **arguments: Any) -> httpx.Response:
        return self._loop.run_until_complete(self._client.request(*request.split(" "), **arguments))

    def register(self, subject: str, schema: str, **body: Any) -> tuple[int, int]:
        """Returns the id and the version."""
        response = self(f"POST /subjects/{subject}/versions", schema=schema, **body)
        return response["id"], response["version"]

    def settle(self) -> None:
        """Lets the instance write its tombstones, and compaction drop them."""
        for _ in range(2):
            self._loop.run_until_complete(asyncio.sleep(5))
            self.topic.compact(self._loop.time())


class InlineClient(RegistryClient):
    """The real client, whose requests go straight to an instance in this process."""

    def __init__(self, api: RegistryApi) -> None:
        super().__init__(RegistrySettings(url="http://registry"))
        self.api = api

    def __deepcopy__(self, _: object) -> InlineClient:
        return self

    def _exchange(self, url: str, method: str, path: str, content: bytes | None) -> tuple[int, str, bytes]:
        response = self.api.send(f"{method} {path}", content=content, headers={"Content-Type": "application/json"})
        return response.status_code, "", response.content


def record(name: str = "Order", **fields: Any) -> str:
    """An Avro record. A field is given by its type, or by a pair of type and default."""
    listed = [
        {"name": field, **({"type": spec[0], "default": spec[1]} if isinstance(spec, tuple) else {"type": spec})}
        for field, spec in fields.items()
    ]
    return json.dumps({"type": "record", "name": name, "fields": listed}, separators=(",", ":"))
