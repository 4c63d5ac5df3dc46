"""A record as a line of JSON, and back, without losing a byte. Pure.

    {"timestamp": 1769860800000, "headers": [["trace", "a1"]], "key": "ann", "value": "paid"}

Bytes that are not UTF-8 are in `key_base64` and `value_base64`, and in a header as `{"base64": "/w=="}`.
What bytes with a schema mean is beside them, in `key_decoded` and `value_decoded`.
"""

import base64
import json
from collections.abc import Collection, Mapping
from json.encoder import encode_basestring
from typing import Any, Final, NamedTuple

from ..base.exact_json import dump_json, parse_json
from ..base.spelling import did_you_mean
from ..client.structs import ConsumerRecord

_FIELDS: Final = frozenset(
    {"key", "key_base64", "value", "value_base64", "headers", "timestamp", "partition"}
    | {"topic", "offset", "leader_epoch", "timestamp_type"}  # they describe the original, and are not copied
    | {f"{part}_{name}" for part in ("key", "value") for name in ("decoded", "schema_id", "error")}
)
_TIMESTAMP_TYPES: Final = {0: '"CreateTime"', 1: '"LogAppendTime"'}
_EXAMPLE: Final = '{"key": "ann", "value": "paid"}'


class NewRecord(NamedTuple):
    """A record to write. A value of None is a tombstone. The producer chooses a missing timestamp or partition."""

    key: bytes | None
    value: bytes | None
    headers: tuple[tuple[str, bytes | None], ...] = ()
    timestamp_ms: int | None = None
    partition: int | None = None


class ParsedLine(NamedTuple):
    """A record, and what a schema registry must still do for its parts, "key" and "value"."""

    record: NewRecord
    json_parts: Collection[str]
    """The parts of the record that are JSON, and must be encoded."""
    decoded: Mapping[str, Any]
    """What the bytes of the other parts must decode to, if the line says it."""
    text_parts: Collection[str] = ()
    """The parts that are strings in a line that is not a copy. The topic decides whether they are encoded."""


def json_line(record: ConsumerRecord, more: Mapping[str, str] | None = None) -> bytes:
    """Returns a record as a line of JSON, with the end of the line. The values of `more` fields are JSON already."""
    # It is written by hand, because a dict and `json.dumps` were most of the cost of `klamm consume --json`.
    leader_epoch = record.leader_epoch
    headers = ", ".join(map(_header_json, record.headers)) if record.headers else ""
    others = "".join(f', "{name}": {value}' for name, value in more.items()) if more else ""
    return (
        f'{{"topic": {encode_basestring(record.topic)}, "partition": {record.partition}, "offset": {record.offset}, '
        f'"leader_epoch": {"null" if leader_epoch is None else leader_epoch}, "timestamp": {record.timestamp}, '
        f'"timestamp_type": {_TIMESTAMP_TYPES.get(record.timestamp_type, "null")}, "headers": [{headers}], '
        f'"key{_rest_of_field(record.key)}, "value{_rest_of_field(record.value)}{others}}}\n'
    ).encode("utf-8", "backslashreplace")


def parse_json_line(line: bytes, *, can_encode: bool = False, always: Collection[str] = ()) -> ParsedLine:
    """Reads what `json_line` returns. Only the value is required, so that a forgotten one makes no tombstone.

    A string or Base64 is taken as the bytes. Any other JSON must be encoded. A line with an offset is a copy, whose
    strings are the exact bytes even if the topic has a schema.

    :param can_encode: there is a schema registry
    :param always: the parts for which also a string is encoded, or the decoded form if the line has it
    :raises ValueError: says what is wrong with the line
    """
    document = parse_object(line, _EXAMPLE, unique_names=True)
    if unknown := sorted(document.keys() - _FIELDS):
        hint = did_you_mean(unknown[0], _FIELDS) or f"; a line must look like {_EXAMPLE}"
        if not document.keys() & _FIELDS:
            hint += ". To store each line as a value, leave out --json"
        raise ValueError(f"a record has no field {unknown[0][:50]!r}{hint}")
    if not document.keys() & {"value", "value_base64", "value_decoded"}:
        raise ValueError('the field "value" is missing; for a tombstone, write "value": null')
    contents: dict[str, bytes | None] = {}
    json_parts = []
    text_parts = []
    decoded = {}
    for part in ("key", "value"):
        if field := _field_to_encode(document, part, can_encode, part in always):
            contents[part] = dump_json(document[field]).encode()
            json_parts.append(part)
            continue
        binary = f"{part}_base64"
        is_binary = binary in document
        contents[part] = _from_base64(document[binary], binary) if is_binary else _from_text(document.get(part), part)
        if f"{part}_decoded" in document:
            decoded[part] = document[f"{part}_decoded"]
        elif document.get(part) is not None and "offset" not in document:
            text_parts.append(part)
    record = NewRecord(
        key=contents["key"],
        value=contents["value"],
        headers=_headers(document.get("headers")),
        timestamp_ms=_number(document, "timestamp", range(-1, 2**63)),  # -1 is Kafka's "no timestamp"
        partition=_number(document, "partition", range(2**31)),
    )
    return ParsedLine(record, json_parts, decoded, text_parts)


def parse_object(line: bytes, example: str, *, unique_names: bool = False) -> dict[str, Any]:
    """Reads a line that must be a JSON object, such as `example`.

    :raises ValueError: says what is wrong with the line
    """
    try:
        document = parse_json(line, unique_names=unique_names)
    except UnicodeDecodeError:
        raise ValueError("it is not UTF-8") from None
    except json.JSONDecodeError as error:
        raise ValueError(f"it is not JSON ({error.msg}: column {error.colno}); each record takes one line") from None
    if not isinstance(document, dict):
        raise ValueError(f"it must be an object such as {example}")
    return document


def _rest_of_field(content: bytes | None) -> str:
    """Returns what follows `"key` or `"value` in a line. The end of the name depends on the content."""
    if content is None:
        return '": null'
    try:
        return '": ' + encode_basestring(content.decode())
    except UnicodeDecodeError:
        return f'_base64": "{base64.b64encode(content).decode()}"'


def _header_json(header: tuple[str, bytes | None]) -> str:
    name, content = header
    try:
        value = "null" if content is None else encode_basestring(content.decode())
    except UnicodeDecodeError as error:
        value = f'{{"base64": "{base64.b64encode(error.object).decode()}"}}'
    return f"[{encode_basestring(name)}, {value}]"


def _field_to_encode(document: dict[str, Any], part: str, can_encode: bool, always: bool) -> str | None:
    """Returns the field whose JSON must be encoded for this part, or None if the line has the bytes."""
    binary = f"{part}_base64"
    decoded = f"{part}_decoded"
    if binary in document and part in document:
        raise ValueError(f'it has both "{part}" and "{binary}"')
    if decoded in document:
        if not always and (part in document or binary in document):
            return None
        if not can_encode:
            raise ValueError(f'it has only "{decoded}", which needs a schema registry')
        return decoded
    if always and binary in document:
        raise ValueError(f'it has "{binary}" without "{decoded}", so there is no JSON to encode')
    is_json = document.get(part) is not None and (always or not isinstance(document[part], str))
    return part if can_encode and is_json else None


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
    except TypeError, ValueError:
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
