"""A schema registry as one visitor may see it. Nothing is cached for more than one login."""

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any, Final

from ..schemas.registry_client import RegistryClient, RegistrySettings, expected_shape, is_private, parse_urls
from ..schemas.resolver import Resolver
from ..schemas.schema import Schema
from ..schemas.wire_format import SchemaId


class RegistryAccess:
    """Makes the requests in threads. Each method raises `RegistryError` if the registry refuses or does not answer."""

    def __init__(self, settings: RegistrySettings) -> None:
        """Creates the client of the registry.

        :raises ValueError, OSError: the URL or a file for TLS cannot be used
        """
        self._client: Final = RegistryClient(settings)
        self._resolver: Final = Resolver(self._client)

    async def ask[T](self, question: Callable[..., T], *arguments: Any) -> T:
        """Calls a function that takes the client first, and reads its responses."""
        with expected_shape():
            return await asyncio.to_thread(question, self._client, *arguments)

    async def request(self, method: str, path: str, body: Mapping[str, Any] | None = None, **query: object) -> Any:
        """Returns the JSON of the response."""
        return await asyncio.to_thread(self._client.request, method, path, body, **query)

    async def schema(self, schema_id: SchemaId, subject: str) -> Schema:
        """Returns the schema that a record of this subject names."""
        cached = self._resolver.cached(schema_id, subject)
        return cached or await asyncio.to_thread(self._resolver.schema, schema_id, subject)


def with_login(settings: RegistrySettings, user: str, password: str) -> RegistrySettings:
    """Replaces every kind of login by a visitor's. No password is sent over a network without TLS."""
    advice = ""
    if not all(map(is_private, parse_urls(settings.url))):
        user = ""
        password = ""
        advice = "the console sends yours only to a URL that begins with https://"
    return replace(
        settings, user=user, password=password, token="", certificate_file=None, key_file=None, login_advice=advice
    )
