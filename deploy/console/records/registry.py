"""Asks a schema registry (Confluent's, or one with the same interface) for the schemas of records.

Its address and login are settings of the console. Nothing that a browser sends gets there but the number of a schema,
which stands in a record.
"""

from __future__ import annotations

import asyncio
import base64
import json
import ssl
import time
import urllib.request
from collections import OrderedDict
from dataclasses import dataclass
from typing import Any, Final
from urllib.error import HTTPError
from urllib.parse import quote

from .schema import Schema

RESPONSE_S_MAX: Final = 5.0
RESPONSE_BYTES_MAX: Final = 4 << 20
REFERENCES_MAX: Final = 100
KEPT_MAX: Final = 1_000
RETRY_AFTER_S: Final = 30.0
LOOKUPS_MAX: Final = 100
"""In `LOOKUPS_S`. Records can name any number, and must not make the console flood the registry."""
LOOKUPS_S: Final = 10.0


class RegistryError(Exception):
    """There is no schema. The message says why."""


@dataclass(frozen=True, slots=True)
class RegistrySettings:
    """Where the registry is, and how the console logs in."""

    url: str
    user: str = ""
    password: str = ""
    ca_file: str | None = None


class Registry:
    """Keeps the schemas that it has seen: a number always stands for the same one."""

    def __init__(self, settings: RegistrySettings) -> None:
        self._settings = settings
        self._tls = ssl.create_default_context(cafile=settings.ca_file) if settings.url.startswith("https:") else None
        self._kept: OrderedDict[int, Schema] = OrderedDict()
        self._failed: dict[int, tuple[float, str]] = {}
        self._looked_up_s: list[float] = []

    async def schema(self, number: int) -> Schema:
        """:raises RegistryError: there is none, or the registry does not answer"""
        if number in self._kept:
            self._kept.move_to_end(number)
            return self._kept[number]
        now_s = time.monotonic()
        self._failed = {each: failure for each, failure in self._failed.items() if failure[0] > now_s - RETRY_AFTER_S}
        if number in self._failed:
            raise RegistryError(self._failed[number][1])
        self._looked_up_s = [each for each in self._looked_up_s if each > now_s - LOOKUPS_S]
        if len(self._looked_up_s) >= LOOKUPS_MAX:
            raise RegistryError("too many different schemas at once")
        self._looked_up_s.append(now_s)
        try:
            found = await asyncio.to_thread(self._look_up, number)
        except HTTPError as error:
            reason = f"the registry has no schema {number}" if error.code == 404 else f"the registry says: {error}"
        except (OSError, ValueError, KeyError, TypeError, AttributeError, RecursionError) as error:
            reason = f"the registry does not answer as expected ({type(error).__name__})"
        else:
            self._kept[number] = found
            while len(self._kept) > KEPT_MAX:
                self._kept.popitem(last=False)
            return found
        self._failed[number] = time.monotonic(), reason
        raise RegistryError(reason)

    def _look_up(self, number: int) -> Schema:
        path = f"/schemas/ids/{number}"
        response = self._get(path)
        kind = str(response.get("schemaType", "AVRO"))
        form = "?format=serialized" if kind == "PROTOBUF" else ""  # descriptors instead of source text
        references: dict[str, str] = {}
        self._add_references(response, form, references, set())
        text = str((self._get(path + form) if form else response)["schema"])
        return Schema(f"schema {number}", kind, text, tuple(references.items()))

    def _add_references(self, response: dict[str, Any], form: str, found: dict[str, str], seen: set[str]) -> None:
        """Each comes after those that it needs."""
        for reference in response.get("references") or ():
            name = str(reference["name"])
            if name in seen:
                continue
            seen.add(name)
            if len(seen) > REFERENCES_MAX:
                raise ValueError("too many references")
            other = self._get(f"/subjects/{quote(reference['subject'], safe='')}/versions/{int(reference['version'])}")
            self._add_references(other, form, found, seen)
            text = self._get(f"/schemas/ids/{int(other['id'])}{form}")["schema"] if form else other["schema"]
            found[name] = str(text)

    def _get(self, path: str) -> dict[str, Any]:
        request = urllib.request.Request(self._settings.url.rstrip("/") + path)
        if self._settings.user:
            login = base64.b64encode(f"{self._settings.user}:{self._settings.password}".encode()).decode()
            request.add_unredirected_header("Authorization", f"Basic {login}")  # no other server may see it
        with urllib.request.urlopen(request, timeout=RESPONSE_S_MAX, context=self._tls) as response:
            content = response.read(RESPONSE_BYTES_MAX + 1)
        if len(content) > RESPONSE_BYTES_MAX:
            raise ValueError("the schema is too long")
        result: dict[str, Any] = json.loads(content)
        return result
