"""A record as a line of JSON, and back, without losing a byte. Pure.

    {"timestamp": 1769860800000, "headers": [["trace", "a1"]], "key": "ann", "value": "paid"}

Bytes that are not UTF-8 are in `key_base64` and `value_base64`, and in a header as `{"base64": "/w=="}`.
What bytes with a schema mean is beside them, in `key_decoded` and `value_decoded`.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Callable, Collection, Mapping
from typing import Any, Final, NamedTuple

from ...proto.spelling import did_you_mean
from ..structs import ConsumerRecord

_FIELDS: Final = frozenset(
    {"key", "key_base64", "value", "value_base64", "headers", "timestamp", "partition"}
    | {"topic", "offset", "leader_epoch", "timestamp_type"}  # they describe the original, and are not copied
    | {f"{part}_{name}" for part in ("key", "value") for name in ("decoded", "schema_id", "error")}
)
_EXAMPLE: Final = '{"key": "ann", "value": "paid"}'

Encode = Callable[[str, Any], bytes]
"""Gets "key" or "value", and the JSON value to encode with a schema."""


class NewRecord(NamedTuple):
    """A record to write. A value of None is a tombstone. The producer chooses a missing timestamp or partition."""

    key: bytes | None
    value: bytes | None
    headers: tuple[tuple[str, bytes | None], ...] = ()
    timestamp_ms: int | None = None
    partition: int | None = None


def json_line(record: ConsumerRecord, more: Mapping[str, str] | None = None) -> bytes:
    """Returns a record as a line of JSON, with the end of the line. The values of `more` fields are JSON already."""
    document: dict[str, Any] = {
        "topic": record.topic,
        "partition": record.partition,
        "offset": record.offset,
        "leader_epoch": record.leader_epoch,
        "timestamp": record.timestamp,
        "timestamp_type": {0: "CreateTime", 1: "LogAppendTime"}.get(record.timestamp_type),
        "headers": [[name, _encoded(value)] for name, value in record.headers],
    }
    for name, content in (("key", _encoded(record.key)), ("value", _encoded(record.value))):
        document |= {f"{name}_base64": content["base64"]} if isinstance(content, dict) else {name: content}
    text = json.dumps(document, ensure_ascii=False)
    if more:
        text = text[:-1] + "".join(f', "{name}": {value}' for name, value in more.items()) + "}"
    return text.encode(errors="backslashreplace") + b"\n"


def parse_json_line(
    line: bytes,
    encode: Encode | None = None,
    always: Collection[str] = (),
    *,
    on_ignored: Callable[[str], None] | None = None,
) -> NewRecord:
    """Reads what `json_line` returns. Only the value is required, so that a forgotten one makes no tombstone.

    A string or Base64 is taken as the bytes. `encode` gets any other JSON, and for the parts in `always` also strings,
    or the decoded form if the line has it.

    :param on_ignored: gets "key" or "value" if the line has its decoded form, but the bytes are taken instead
    :raises ValueError: says what is wrong with the line
    """
    document = _document(line)
    if unknown := sorted(document.keys() - _FIELDS):
        hint = did_you_mean(unknown[0], _FIELDS) or f"; a line must look like {_EXAMPLE}"
        raise ValueError(f"a record has no field {unknown[0][:50]!r}{hint}")
    if not document.keys() & {"value", "value_base64", "value_decoded"}:
        raise ValueError('the field "value" is missing; for a tombstone, write "value": null')
    return NewRecord(
        key=_content(document, "key", encode, "key" in always, on_ignored),
        value=_content(document, "value", encode, "value" in always, on_ignored),
        headers=_headers(document.get("headers")),
        timestamp_ms=_number(document, "timestamp", range(-1, 2**63)),  # -1 is Kafka's "no timestamp"
        partition=_number(document, "partition", range(2**31)),
    )


def _encoded(content: bytes | None) -> str | dict[str, str] | None:
    if content is None:
        return None
    try:
        return content.decode()
    except UnicodeDecodeError:
        return {"base64": base64.b64encode(content).decode()}


def _document(line: bytes) -> dict[str, Any]:
    try:
        document = json.loads(line.decode("utf-8-sig"), object_pairs_hook=_without_repeats)
    except UnicodeDecodeError:
        raise ValueError("it is not UTF-8") from None
    except json.JSONDecodeError as error:
        raise ValueError(f"it is not JSON ({error.msg}: column {error.colno}); each record takes one line") from None
    except RecursionError:
        document = None
    if not isinstance(document, dict):
        raise ValueError(f"it must be an object such as {_EXAMPLE}")
    return document


def _without_repeats(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    fields = dict(pairs)
    if len(fields) < len(pairs):
        raise ValueError("it has a field twice")
    return fields


def _content(
    document: dict[str, Any], name: str, encode: Encode | None, always: bool, on_ignored: Callable[[str], None] | None
) -> bytes | None:
    binary = f"{name}_base64"
    decoded = f"{name}_decoded"
    if binary in document and name in document:
        raise ValueError(f'it has both "{name}" and "{binary}"')
    if decoded in document and (always or not document.keys() & {name, binary}):
        if encode is None:
            raise ValueError(f'it has only "{decoded}", which needs a schema registry')
        return encode(name, document[decoded])
    if always and binary in document:
        raise ValueError(f'it has "{binary}" without "{decoded}", so there is no JSON to encode')
    if encode is not None and document.get(name) is not None and (always or not isinstance(document[name], str)):
        return encode(name, document[name])
    if decoded in document and on_ignored is not None:
        on_ignored(name)
    return _from_base64(document[binary], binary) if binary in document else _from_text(document.get(name), name)


def _from_text(text: object, name: str) -> bytes | None:
    if text is not None and not isinstance(text, str):
        raise ValueError(f"the {name} must be a string or null; JSON inside it must be written as a string")
    try:
        return None if text is None else text.encode()
    except UnicodeEncodeError:
        raise ValueError(f"the {name} has half of a surrogate pair; use base64 for such bytes") from None


def _from_base64(text: Any, name: str) -> bytes:
    try:
        return base64.b64decode(text, validate=True)
    except (TypeError, ValueError):
        raise ValueError(f"the {name} is not valid base64") from None


def _headers(entries: object) -> tuple[tuple[str, bytes | None], ...]:
    headers: list[tuple[str, bytes | None]] = []
    for entry in entries if isinstance(entries, list) else [] if entries is None else [None]:
        match entry:
            case [str(name), {"base64": text, **others}] if not others:
                headers.append((name, _from_base64(text, "value of a header")))
            case [str(name), value]:
                headers.append((name, _from_text(value, "value of a header")))
            case _:
                raise ValueError('the headers must be a list of pairs, such as [["trace", "a1"]]')
        _from_text(name, "name of a header")
    return tuple(headers)


def _number(document: dict[str, Any], name: str, allowed: range) -> int | None:
    number = document.get(name)
    if number is None or (type(number) is int and number in allowed):
        return number
    raise ValueError(f"the {name} must be a whole number from {allowed[0]} to {allowed[-1]}")
