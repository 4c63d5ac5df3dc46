"""The form that writes one record by hand."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from starlette.datastructures import FormData
from starlette.requests import Request
from starlette.routing import Route

from ...client import Admin, AsyncProducer, Consumer
from ...client.operations.key_placement import compaction_of, reason_not_to_write_keys
from ...proto.errors import TopicAuthorizationFailedError
from ...schemas.registry_client import RegistryError
from ...schemas.wire_format import Part
from ..site import change, visit_of


async def _bytes_of(request: Request, form: FormData, part: Part) -> tuple[bytes, str]:
    """Returns a typed key or value, and the name of the schema with which it was encoded."""
    text = str(form.get(part, ""))
    message = str(form.get(f"{part}_message", "")).strip()
    if "as_text" in form or (part == "key" and not text):
        return text.encode(), ""
    try:
        return await visit_of(request).workspace.contents.encode(request.path_params["topic"], part, text, message)
    except (RegistryError, OSError) as error:
        raise ValueError(f"the schema of the {part} is not known: {error}. You can write the text as it is") from None


def _refuse_misplaced_keys(settings: Mapping[str, Any], topic: str) -> None:
    """Raises a `ValueError` if a key would miss its earlier records in a compacted topic. Blocks."""
    with Admin(**settings) as admin:
        if not compaction_of(admin, topic):
            return
    with Consumer(**settings, auto_offset_reset="earliest") as consumer, suppress(TopicAuthorizationFailedError):
        if reason := reason_not_to_write_keys(consumer, topic, "the partitioner {}"):
            raise ValueError(reason)


async def _send(request: Request, form: FormData) -> str:
    partition = str(form.get("partition", "")).strip()
    key, _ = await _bytes_of(request, form, "key")
    value, schema = await _bytes_of(request, form, "value")
    settings = visit_of(request).workspace.settings
    if partitioner := str(form.get("partitioner", "")):
        settings = settings | {"partitioner": partitioner}
    elif key and not partition:
        await asyncio.to_thread(_refuse_misplaced_keys, settings, request.path_params["topic"])
    async with AsyncProducer(**settings) as producer:
        written = await producer.send_and_wait(
            request.path_params["topic"], value, key or None, partition=int(partition) if partition else None
        )
    encoding = f" Its value was encoded with {schema}." if schema else ""
    return f"The record is in partition {written.partition} at offset {written.offset}.{encoding}"


ROUTES = [Route("/topics/{topic}/messages", change(_send), methods=["POST"])]
