"""The form that writes one record by hand."""

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from starlette.datastructures import FormData
from starlette.requests import Request
from starlette.routing import Route

from ...client import Admin, AsyncProducer, Consumer
from ...operations.key_placement import compaction_of, reason_not_to_write_keys
from ...proto.errors import TopicAuthorizationFailedError
from ...schemas.registry_client import RegistryError
from ...schemas.wire_format import Part
from ..site import change, number_of, visit_of


def _typed(form: FormData, name: str) -> str:
    """Returns a field as it was typed. Browsers send each line break as CRLF."""
    return str(form.get(name, "")).replace("\r\n", "\n")


def _headers(form: FormData) -> list[tuple[str, bytes]]:
    headers = []
    for line in filter(str.strip, _typed(form, "headers").split("\n")):
        name, separator, text = line.partition("=")
        if not separator or not name.strip():
            raise ValueError(f"write each header as name=text (not {line!r})")
        headers.append((name.strip(), text.encode()))
    return headers


async def _value_of(request: Request, form: FormData) -> tuple[bytes | None, str]:
    """Returns the value, which is None for a tombstone, and the name of its schema."""
    if "tombstone" not in form:
        return await _bytes_of(request, form, "value")
    if _typed(form, "value") or not _typed(form, "key"):
        raise ValueError("a tombstone has a key and no value")
    return None, ""


async def _bytes_of(request: Request, form: FormData, part: Part) -> tuple[bytes, str]:
    """Returns a typed key or value, and the name of the schema with which it was encoded."""
    text = _typed(form, part)
    message = str(form.get(f"{part}_message", "")).strip()
    if "as_text" in form or (part == "key" and not text):
        return text.encode(), ""
    try:
        return await visit_of(request).workspace.contents.encode(request.path_params["topic"], part, text, message)
    except (RegistryError, OSError) as error:
        raise ValueError(f"the schema of the {part} is not known: {error}. You can write the text as it is") from None


def _refuse_misplaced_keys(settings: Mapping[str, Any], topic: str, is_tombstone: bool) -> None:
    """Raises a `ValueError` if a key would miss its earlier records in a compacted topic. Blocks.

    If the visitor may not see whether the topic is compacted, only tombstones are checked.
    """
    with Admin(**settings) as admin:
        is_compacted = compaction_of(admin, topic)
    if not (is_tombstone if is_compacted is None else is_compacted):
        return
    with Consumer(**settings, auto_offset_reset="earliest") as consumer, suppress(TopicAuthorizationFailedError):
        if reason := reason_not_to_write_keys(consumer, topic, "the partitioner {}"):
            raise ValueError(reason)


async def _send(request: Request, form: FormData) -> str:
    await visit_of(request).admin().describe_topics([request.path_params["topic"]])  # a stale tab learns it at once
    partition = number_of(form, "partition") if _typed(form, "partition").strip() else None
    headers = _headers(form)
    key, _ = await _bytes_of(request, form, "key")
    value, schema = await _value_of(request, form)
    settings = visit_of(request).workspace.settings
    if partitioner := str(form.get("partitioner", "")):
        settings = settings | {"partitioner": partitioner}
    elif key and partition is None:
        await asyncio.to_thread(_refuse_misplaced_keys, settings, request.path_params["topic"], value is None)
    async with AsyncProducer(**settings, allow_auto_create_topics=False) as producer:
        written = await producer.send_and_wait(
            request.path_params["topic"], value, key or None, headers=headers, partition=partition
        )
    encoding = f" Its value was encoded with {schema}." if schema else ""
    return f"The record is in partition {written.partition} at offset {written.offset}.{encoding}"


ROUTES = [Route("/topics/{topic}/messages", change(_send), methods=["POST"])]
