"""The records of `_schemas`: Confluent's, as Karapace and Redpanda write them too, and what Klamm adds. Pure.

Every change is ONE record, so a crash cannot leave half of it. Its key has more fields:

    seq    the offset that the writer expected. At any other offset the record is void: its writer had missed a change.
    node   a random number for each attempt. No two records have the same key, so compaction never replaces one.
    topic  the id of the topic, which tells a lost race from a copy of the topic at other offsets.
    owner  the user whose share of the size limit the item uses, if any.

A value can list what the change `removes`. A tombstone is never a change itself: it only lets compaction drop a record
that no longer counts, and has the very bytes of its key.
"""

import json
from enum import StrEnum
from typing import Any, Final, NamedTuple

from ..schemas.schema import Reference
from .errors import Code, RegistryError
from .subjects import qualify
from .version import Content, Json, Version, merge_metadata

RECORD_BYTES_MAX: Final = 1_000_000
"""Fits the default `max.message.bytes`."""
CLEANUP_HEADERS: Final = (("klamm.cleanup", b""),)
"""Marks a tombstone that is meant for its exact key alone, and not for other spellings of that key."""
_parse_start: Final = json.JSONDecoder().raw_decode
_make: Final = tuple.__new__  # a named tuple from all its fields, in half the time of its constructor


class KeyType(StrEnum):
    """What a record is about. The last two are Klamm's own."""

    SCHEMA = "SCHEMA"
    DELETE_SUBJECT = "DELETE_SUBJECT"
    CONFIG = "CONFIG"
    MODE = "MODE"
    CONTEXT = "CONTEXT"
    CLEAR_SUBJECT = "CLEAR_SUBJECT"
    NOOP = "NOOP"
    DELETED_IDS = "DELETED_IDS"  # of a context, each with the GUID that it had, so that a hard delete does not free it
    REMOVE = "REMOVE"  # has nothing but `removes`


_KEY_TYPES: Final = {key_type.value: key_type for key_type in KeyType}
_SCHEMA: Final = KeyType.SCHEMA  # an enum is slow to ask for its members


class Item(NamedTuple):
    """What a key names, however it is spelled. `name` is a subject, a context, or "" for the whole registry.

    For `DELETED_IDS`, `version` is the first of the ids, which no other record has.
    """

    type: KeyType
    name: str = ""
    version: int = 0


class Change(NamedTuple):
    """Gives an item a value, and removes other items, all at once."""

    item: Item
    value: Json
    removes: tuple[Item, ...] = ()


class Key(NamedTuple):
    """A parsed key. Confluent and Karapace write only the item, and Redpanda no `topic`."""

    item: Item
    seq: int | None = None
    node: int | None = None
    topic: str | None = None
    owner: str = ""


class UnreadableRecordError(ValueError):
    """A record is not in the format that the module docstring describes."""


def encode(change: Change, seq: int, node: int, topic: str, owner: str = "") -> tuple[bytes, bytes]:
    """Returns the key and the value.

    :raises RegistryError: the record is too large
    """
    item = change.item
    key: Json = {"keytype": item.type}
    if item.type is KeyType.DELETED_IDS:
        key |= {"context": item.name, "id": item.version}
    elif item.name:
        key["subject"] = item.name
    key |= {"version": item.version, "magic": 1} if item.type is KeyType.SCHEMA else {"magic": 0}
    key |= {"seq": seq, "node": node, "topic": topic} | ({"owner": owner} if owner else {})
    value = _dump(change.value | {"removes": change.removes} if change.removes else change.value)
    if len(value) > RECORD_BYTES_MAX:
        raise RegistryError(
            Code.SCHEMA_TOO_LARGE,
            f"This needs a record of {len(value)} bytes, and the limit is {RECORD_BYTES_MAX}. "
            "Split a large schema with references.",
        )
    return _dump(key), value


def decode_key(data: bytes | None) -> Key:
    """Decodes the key of a record.

    :raises UnreadableRecordError: also for a key type that is not known
    """
    try:
        key = _parse(data or b"")
        key_type = _KEY_TYPES[key["keytype"]]
        if key_type is _SCHEMA:
            item = _make(Item, (key_type, qualify(key["subject"]), _typed(key["version"], int)))
        elif key_type is KeyType.DELETED_IDS:
            item = Item(key_type, _typed(key["context"], str), _typed(key["id"], int))
        elif key_type is KeyType.CONTEXT:
            item = Item(key_type, _typed(key["context"], str))
        else:
            item = Item(key_type, qualify(key.get("subject") or ""))
        owner = _typed(key["owner"], str) if "owner" in key else ""
        return _make(Key, (item, key.get("seq"), _typed(key.get("node") or 0, int), key.get("topic"), owner))
    except _MALFORMED as error:
        raise UnreadableRecordError(f"its key cannot be read: {error!r}") from None


def decode_value(item: Item, data: bytes, timestamp_ms: int) -> tuple[Any, tuple[Item, ...]]:
    """Returns the item's value, and the items to remove. It parses no schema.

    The value is a `Version`, the settings, the mode, GUIDs by id, or the highest version that is soft-deleted.

    :raises UnreadableRecordError: the value does not fit the key
    """
    try:
        value = _parse(data)
        listed = value.pop("removes", None)
        removes = tuple(Item(_KEY_TYPES[a], _typed(b, str), _typed(c, int)) for a, b, c in listed) if listed else ()
        return _version(item, value, timestamp_ms) if item.type is _SCHEMA else _value_of(item, value), removes
    except _MALFORMED as error:
        raise UnreadableRecordError(f"its value cannot be read: {error!r}") from None


_MALFORMED: Final = (ValueError, KeyError, TypeError, AttributeError, OverflowError, RecursionError)


def _value_of(item: Item, value: Json) -> Any:
    match item.type:
        case KeyType.DELETE_SUBJECT:
            return _typed(value.get("version", 2**31), int)
        case KeyType.CONFIG:
            return {key: setting for key, setting in value.items() if setting is not None and key not in _NO_SETTINGS}
        case KeyType.MODE:
            return _typed(value["mode"], str)
        case KeyType.DELETED_IDS:
            return {_typed(schema_id, int): _typed(guid, str) for schema_id, guid in value["ids"]}
    return None


_NO_SETTINGS: Final = ("subject", "offset", "ts")


def _version(item: Item, value: Json, timestamp_ms: int) -> Version:
    """Decodes a stored version. Most of a start is spent here, so the usual record takes few calls."""
    get = value.get
    schema_type = get("schemaType") or "AVRO"
    text = value["schema"]
    schema_id = value["id"]
    if type(schema_type) is not str or type(text) is not str or type(schema_id) is not int:
        raise TypeError("schemaType and schema must be strings, and id a number")
    references = tuple(map(_reference, listed)) if (listed := get("references")) else ()
    metadata = None if (given := get("metadata")) is None else merge_metadata(given) or {}
    content = _make(Content, (schema_type, text, references, metadata, get("ruleSet")))
    guid = _typed(get("guid") or content.guid(), str)
    written_ms = stated if type(stated := get("ts")) is int and stated else timestamp_ms
    return _make(Version, (item.name, item.version, schema_id, guid, content, bool(get("deleted")), written_ms))


def _parse(data: bytes) -> Any:
    """Parses JSON. `json.loads` would spend as long on the spaces around a small object as on the object."""
    text = data.decode().strip(" \t\r\n")
    value, end = _parse_start(text)
    if end != len(text):
        raise ValueError("there is more after the JSON value")
    return value


def _reference(fields: Json) -> Reference:
    return Reference(_typed(fields["name"], str), _typed(fields["subject"], str), _typed(fields["version"], int))


def _typed(value: Any, expected: type) -> Any:
    if type(value) is not expected:
        raise TypeError(f"{type(value).__name__} instead of {expected.__name__}")
    return value


def _dump(value: Json) -> bytes:
    return json.dumps(value, separators=(",", ":")).encode()
