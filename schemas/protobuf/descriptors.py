"""Helpers that inspect descriptors, and behave the same in all versions of the protobuf library."""

from collections.abc import Iterable, Iterator
from typing import Any, Final

from google.protobuf import unknown_fields
from google.protobuf.descriptor_pb2 import DescriptorProto, FieldDescriptorProto, FileDescriptorProto

Field: Final = FieldDescriptorProto
type Indexes = tuple[int, ...]
"""The position of a message in its file, then in each message around it. A record begins with these."""


def messages_of(file: FileDescriptorProto) -> Iterator[tuple[str, Indexes, DescriptorProto]]:
    """Yields every message with its full name, each one before those inside it."""
    return _messages(file.message_type, file.package, ())


def _messages(
    messages: Iterable[DescriptorProto], scope: str, outer: Indexes
) -> Iterator[tuple[str, Indexes, DescriptorProto]]:
    for index, message in enumerate(messages):
        name = qualified(scope, message.name)
        yield name, (*outer, index), message
        yield from _messages(message.nested_type, name, (*outer, index))


def fields_of(file: FileDescriptorProto) -> Iterator[tuple[str, FieldDescriptorProto]]:
    """Yields every field and extension, with the full name of the message or package that declares it."""
    for field in file.extension:
        yield file.package, field
    for name, _, message in messages_of(file):
        for field in (*message.field, *message.extension):
            yield name, field


def import_lists(file: FileDescriptorProto) -> list[Any]:
    """Returns the file's own lists of imported names. Edition 2024 has a second one, for `import option`."""
    return [file.dependency, file.option_dependency]


def qualified(scope: str, name: str) -> str:
    return f"{scope}.{name}" if scope else name


def short_name(descriptor: Any) -> str:
    """Returns the name of a message or an enum without its package: `Order.Address`."""
    return str(descriptor.full_name.removeprefix(f"{descriptor.file.package}."))


def scalar_name(field_type: int) -> str:
    """Returns the keyword for a type: `int32`."""
    return Field.Type.Name(field_type).removeprefix("TYPE_").lower()  # type: ignore[arg-type]


def default_json_name(name: str) -> str:
    first, *others = name.split("_")
    return first + "".join(word[:1].upper() + word[1:] for word in others)


def unknown_numbers(message: Any) -> list[int]:
    """Returns the numbers of the fields that were parsed, but that the message's type does not have."""
    fields: Any = unknown_fields.UnknownFieldSet(message)
    return [field.field_number for field in fields]


def is_map(field: Any) -> bool:
    return field.message_type is not None and bool(field.message_type.GetOptions().map_entry)


def type_name(field: Any) -> str:
    """Returns the type of a field from a pool, for a sentence."""
    if is_map(field):
        return "map<{}, {}>".format(*map(type_name, field.message_type.fields))
    named = field.message_type or field.enum_type
    if named is None:
        return scalar_name(field.type)
    return f"group {named.full_name}" if field.type == Field.TYPE_GROUP else str(named.full_name)
