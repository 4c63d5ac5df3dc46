"""Writes the audit trail's lines about changes, from the records that a committed command has produced.

They are made from the records, not from the command, so they tell what has really changed, even if the client has not
waited for its response. And they are made from the records' own fields, so a new kind of command or record needs no
code here: it is logged unless somebody adds it to `_ROUTINE`. Bytes are never shown, because keys and salts are bytes.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from enum import IntEnum
from typing import Any, Final

from ..cluster.image import MetadataImage
from ..cluster.secret_settings import is_secret
from ..cluster.security.acls import Operation, PatternType, Permission, ResourceType
from ..cluster.security.audit_trail import log_change
from ..proto.command_pb2 import Command
from ..proto.identifiers import TopicId
from ..proto.metadata_pb2 import MetadataRecord

_ROUTINE: Final = frozenset(
    {"broker_registration_change", "controller_change", "partition", "producer_ids", "register_broker"}
)
"""Records that nodes cause all the time by themselves. They are logged only if a client has caused them."""
_NUMBERED: Final[dict[str, type[IntEnum]]] = {
    "operation": Operation,
    "pattern_type": PatternType,
    "permission": Permission,
    "resource_type": ResourceType,
}
"""The fields of an ACL that are plain numbers."""
_NAMES: Final = {(field, member.value): member.name for field, members in _NUMBERED.items() for member in members}


def log_changes(command: Command, records: Sequence[MetadataRecord], before: MetadataImage) -> None:
    """Logs one line for each record, but only one for all partitions of a topic. `before` is the image without them."""
    created = {record.topic.topic_id: record.topic.name for record in records if record.HasField("topic")}

    def name_of(topic_id: bytes) -> str:
        known = before.topic_names.get(TopicId(bytes=topic_id), "") if len(topic_id) == 16 else ""
        return created.get(topic_id, known)

    def log(kind: str, fields: dict[str, object]) -> None:
        cause = {"command": command.WhichOneof("command"), "metadata_offset": before.end_offset}
        log_change(command.principal, command.client_host, kind, {**fields, **cause})

    partitions: Counter[bytes] = Counter()
    for record in records:
        kind = record.WhichOneof("record") or ""
        if kind in _ROUTINE and not command.principal:
            continue
        if kind == "partition":
            partitions[record.partition.topic_id] += 1
            continue
        fields = dict(_fields(getattr(record, kind), name_of))
        if kind == "config" and record.config.value and is_secret(record.config.key, record.config.value):
            fields["value"] = "(hidden)"
        log(kind, fields)
    for topic_id, count in partitions.items():
        log("partitions", {"topic": name_of(topic_id), "count": count})


def _fields(message: Any, name_of: Callable[[bytes], str], suffix: str = "") -> Iterator[tuple[str, object]]:
    """Yields the fields of a message, including those of nested messages.

    The elements of a list get their place as a suffix.
    """
    for field in message.DESCRIPTOR.fields:
        value = getattr(message, field.name)
        name = f"{'acl_' if field.name in ('principal', 'host') and _is_acl(message) else ''}{field.name}{suffix}"
        if field.type == field.TYPE_BYTES:
            if field.name == "topic_id" and isinstance(value, bytes):
                yield f"topic{suffix}", name_of(value)
        elif field.has_presence and not message.HasField(field.name):
            yield name, None
        elif field.message_type is None:
            yield name, _plain(message, field, value)
        elif field.has_presence:
            yield from _fields(value, name_of, suffix)
        elif field.message_type.GetOptions().map_entry:
            yield name, sorted(value)  # only the keys: nobody has said that the values are no secrets
        else:
            for place, element in enumerate(value):
                yield from _fields(element, name_of, f"{suffix}.{place}")


def _is_acl(message: Any) -> bool:
    return bool(message.DESCRIPTOR.name == "AccessControlEntry")


def _plain(message: Any, field: Any, value: Any) -> object:
    """Returns the name that a number stands for, or any other value as it is."""
    if not isinstance(value, int):
        return value
    if field.enum_type is not None and value in field.enum_type.values_by_number:
        return field.enum_type.values_by_number[value].name
    return _NAMES.get((field.name, value), value) if _is_acl(message) else value
