"""Writes the audit trail's lines about changes, from the records that a committed command has produced.

They are made from the records, not from the command, so they tell what has really changed, even if the client has not
waited for its response. And they are made from the records' own fields, so a new kind of command or record needs no
code here: it is logged unless somebody adds it to `_ROUTINE`. Bytes are never shown, because keys and salts are bytes.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from enum import IntEnum
from functools import cache
from typing import Any, Final, NamedTuple

from ..cluster.image import MetadataImage
from ..cluster.security.acls import Operation, PatternType, Permission, ResourceType
from ..node.security.audit_trail import log_change
from ..node.settings.secret_settings import is_secret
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


class _Field(NamedTuple):
    """How a field of a message is logged."""

    name: str
    label: str
    is_bytes: bool
    has_presence: bool
    message_type: Any
    names: dict[int, str]
    """What its numbers stand for."""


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
    for field in _logged_fields(message.DESCRIPTOR):
        value = getattr(message, field.name)
        name = field.label + suffix
        if field.is_bytes:
            if field.name == "topic_id" and isinstance(value, bytes):
                yield f"topic{suffix}", name_of(value)
        elif field.has_presence and not message.HasField(field.name):
            yield name, None
        elif field.message_type is None:
            yield name, field.names.get(value, value) if isinstance(value, int) else value
        elif field.has_presence:
            yield from _fields(value, name_of, suffix)
        elif field.message_type.GetOptions().map_entry:
            yield name, sorted(value)  # only the keys: nobody has said that the values are no secrets
        else:
            for place, element in enumerate(value):
                yield from _fields(element, name_of, f"{suffix}.{place}")


@cache  # descriptors are slow to read, and one command can have thousands of records
def _logged_fields(descriptor: Any) -> list[_Field]:
    is_acl = descriptor.name == "AccessControlEntry"
    fields = []
    for field in descriptor.fields:
        label = f"acl_{field.name}" if is_acl and field.name in ("principal", "host") else field.name
        names = {}
        if field.enum_type is not None:
            names = {value.number: value.name for value in field.enum_type.values}
        elif is_acl:
            names = {member.value: member.name for member in _NUMBERED.get(field.name, ())}
        is_bytes = field.type == field.TYPE_BYTES
        fields.append(_Field(field.name, label, is_bytes, field.has_presence, field.message_type, names))
    return fields
