"""What happens to a value when the writer and the reader declare its field differently. Pure."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final

from ..schema import Difference, Direction
from .descriptors import Field, is_map, type_name

NEW_FIELD: Final = "Leave the field as it was, and add another with a new number."

# Types with one encoding can be exchanged. Each has the set of types that hold all of its values.
_ENCODINGS: Final[list[dict[int, set[int]]]] = [
    {
        Field.TYPE_BOOL: {Field.TYPE_INT32, Field.TYPE_INT64, Field.TYPE_UINT32, Field.TYPE_UINT64},
        Field.TYPE_ENUM: {Field.TYPE_INT32, Field.TYPE_INT64},
        Field.TYPE_INT32: {Field.TYPE_INT64},
        Field.TYPE_UINT32: {Field.TYPE_INT64, Field.TYPE_UINT64},
        Field.TYPE_INT64: set(),
        Field.TYPE_UINT64: set(),
    },
    {Field.TYPE_SINT32: {Field.TYPE_SINT64}, Field.TYPE_SINT64: set()},
    {Field.TYPE_FIXED32: set(), Field.TYPE_SFIXED32: set()},
    {Field.TYPE_FIXED64: set(), Field.TYPE_SFIXED64: set()},
    {Field.TYPE_STRING: {Field.TYPE_BYTES}, Field.TYPE_BYTES: set()},
]


@dataclass(frozen=True)
class Roles:
    """Translates writer and reader, which the rules use, into the old and the new version, which users think in."""

    direction: Direction

    def old_and_new[T](self, writer: T, reader: T) -> tuple[T, T]:
        return (writer, reader) if self.direction == Direction.BACKWARD else (reader, writer)

    def changed(self, writer: object, reader: object) -> str:
        return "changed from {} to {}".format(*self.old_and_new(writer, reader))

    def advice(self, if_removed: str, if_new: str) -> str:
        """Chooses the remedy that goes with `only_written`."""
        return if_removed if self.direction == Direction.BACKWARD else if_new

    @property
    def reader(self) -> str:
        return "the new version" if self.direction == Direction.BACKWARD else "the old version"

    @property
    def only_written(self) -> str:
        """What happened to something that the writer has and the reader lacks."""
        return "was removed" if self.direction == Direction.BACKWARD else "is new"


def hazard(path: str, problem: str, remedy: str) -> Difference:
    return Difference(path, problem, remedy, is_incompatible=False)


def have_one_encoding(writer: Any, reader: Any) -> bool:
    """Maps count as equal here: their keys and values are compared as fields."""
    if is_map(writer) or is_map(reader):
        return is_map(writer) and is_map(reader)
    if writer.message_type or reader.message_type:
        return type_name(writer) == type_name(reader) and writer.type == reader.type
    return writer.type == reader.type or any(
        writer.type in encoding and reader.type in encoding for encoding in _ENCODINGS
    )


def type_changes(path: str, writer: Any, reader: Any, roles: Roles) -> Iterator[Difference]:
    changed = roles.changed(type_name(writer), type_name(reader))
    if not have_one_encoding(writer, reader):
        yield Difference(path, changed, NEW_FIELD)
    elif writer.type != reader.type and not any(
        reader.type in encoding.get(writer.type, ()) for encoding in _ENCODINGS
    ):
        outcome = "fails on bytes that are not UTF-8" if writer.type == Field.TYPE_BYTES else "misreads some values"
        yield hazard(path, f"{changed}, so {roles.reader} {outcome}", NEW_FIELD)
    elif _default(writer) != _default(reader) and not writer.is_repeated and not reader.is_repeated:
        problem = "has another default, so a record without this field changes its meaning"
        yield hazard(path, problem, "Keep the default. For an enum, that is its first value.")


def _default(field: Any) -> object:
    value = None if field.message_type else field.default_value
    if isinstance(value, float):
        return repr(value)  # NaN is not equal to itself
    return value.encode() if isinstance(value, str) else value


def label_changes(path: str, writer: Any, reader: Any, roles: Roles) -> Iterator[Difference]:
    changed = roles.changed(_label(writer), _label(reader))
    if _label(writer) != _label(reader) and _is_labeled_number(writer) and _is_labeled_number(reader):
        yield Difference(path, changed, NEW_FIELD)
    elif reader.is_required and not writer.is_required:
        yield hazard(path, f"{changed}, so {roles.reader} fails on records without it", "Keep the label.")
    elif writer.is_repeated and not reader.is_repeated:
        yield hazard(path, f"{changed}, so {roles.reader} loses some or all of its values", NEW_FIELD)
    elif reader.is_repeated and not writer.is_repeated and not writer.has_presence:
        yield hazard(path, f"{changed}, so {roles.reader} reads a zero or empty value as an empty list", NEW_FIELD)


def _is_labeled_number(field: Any) -> bool:
    """Returns True for a numeric field with a label.

    Confluent's registry compares the labels only of these, and a plain proto3 field has none.
    """
    is_number = not field.message_type and field.type not in (Field.TYPE_STRING, Field.TYPE_BYTES)
    return is_number and (field.is_repeated or field.has_presence)


def _label(field: Any) -> str:
    return "repeated" if field.is_repeated else "required" if field.is_required else "singular"
