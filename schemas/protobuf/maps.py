"""How maps affect the indexes by which a record names its message. Pure.

A map is a repeated field of a hidden message, its entry. protoc puts the entry among the nested messages, at the place
where the map is declared, and confluent-kafka counts it there. Confluent's Java library counts the messages that a
text writes out. So that both find the same message in every form of a schema, Klamm follows that library:

    `map<...>` in a text                 takes no index, because its entry goes last in the descriptor
    an entry in a descriptor             keeps its index, and is written out in the text if a message follows it
    an entry that a text writes out      keeps its index too; it is a message with `option map_entry = true`
"""

from collections.abc import Collection, Iterator, Sequence
from itertools import dropwhile
from operator import attrgetter
from typing import Final, Literal

from google.protobuf.descriptor_pb2 import DescriptorProto, FileDescriptorProto

from .descriptors import Field, fields_of, messages_of, qualified

_NAMES_SHOWN_MAX: Final = 5


def messages_after_maps(file: FileDescriptorProto) -> Iterator[str]:
    """Yields the full names of the messages whose index depends on whether entries are counted."""
    for scope, _, outer in messages_of(file):
        from_first_entry = dropwhile(lambda message: not message.options.map_entry, outer.nested_type)
        yield from (qualified(scope, message.name) for message in from_first_entry if not message.options.map_entry)


def messages_after_groups(file: FileDescriptorProto) -> Iterator[str]:
    """Yields the full names of the messages that are declared after a group of proto2.

    Java's library does not count a group in a text either. Unlike an entry, its message cannot be written out.
    """
    groups = {field.type_name.removeprefix(".") for _, field in fields_of(file) if field.type == Field.TYPE_GROUP}
    scopes_with_groups = set()
    for name, indexes, message in messages_of(file):
        if name in groups:
            scopes_with_groups.add(indexes[:-1])
        elif indexes[:-1] in scopes_with_groups and not message.options.map_entry:
            yield name


def hazard_of(names: Sequence[str], kind: Literal["map", "group"]) -> str:
    """Returns the warning about messages that are declared after a map or a group, or "" if there are none."""
    if not names:
        return ""
    shown = ", ".join(name[:200] for name in names[:_NAMES_SHOWN_MAX])
    more = f" and {len(names) - _NAMES_SHOWN_MAX} more" if len(names) > _NAMES_SHOWN_MAX else ""
    return (
        f"Serializers disagree about the index of a message that comes after a {kind} ({shown}{more}), "
        f"so a record of it can be read as another message. Declare {kind}s last, after the messages beside them."
    )


def last_entries(messages: Sequence[DescriptorProto]) -> set[str]:
    """Returns the names of the entries that no other message follows. `map<...>` can stand for these."""
    names = set()
    for message in reversed(messages):
        if not message.options.map_entry:
            break
        names.add(message.name)
    return names


def with_sorted_entries(messages: Sequence[DescriptorProto]) -> list[DescriptorProto]:
    """Sorts the entries among their own places, so that all other messages keep their indexes."""
    entries = iter(sorted((message for message in messages if message.options.map_entry), key=attrgetter("name")))
    return [next(entries) if message.options.map_entry else message for message in messages]


def move_entries_last(file: FileDescriptorProto, written_out: Collection[str]) -> None:
    """Puts the entries of a compiled text after the other nested messages, apart from those with these full names."""
    before = {name: indexes for name, indexes, _ in messages_of(file)}
    implied = {name for name, _, message in messages_of(file) if message.options.map_entry} - set(written_out)
    if not implied:
        return
    for scope, _, message in messages_of(file):
        _put_last(message, scope, implied)
    moves = {before[name]: indexes for name, indexes, _ in messages_of(file)}
    for location in file.source_code_info.location:  # these name messages by their indexes too
        path = list(location.path)
        if end := _end_of_indexes(path):
            path[1:end:2] = moves[tuple(path[1:end:2])]
            location.path[:] = path


def _put_last(outer: DescriptorProto, scope: str, names: Collection[str]) -> None:
    outer.nested_type.sort(key=lambda message: qualified(scope, message.name) in names)


def _end_of_indexes(path: Sequence[int]) -> int:
    """Returns how much of a path of source information leads through messages, as pairs of a field and an index."""
    end = 0
    field = FileDescriptorProto.MESSAGE_TYPE_FIELD_NUMBER
    while end + 1 < len(path) and path[end] == field:
        end += 2
        field = DescriptorProto.NESTED_TYPE_FIELD_NUMBER
    return end
