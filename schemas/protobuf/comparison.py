"""Compares two versions of a file.

A change is incompatible where Confluent's registry refuses it. All else that can lose or change a value is a hazard.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import Any

from google.protobuf.descriptor_pb2 import DescriptorProto, EnumDescriptorProto

from ..schema import Difference, Direction, wrong_value
from .descriptors import Indexes, is_map, messages_of, qualified, short_name
from .field_changes import Roles, have_one_encoding, hazard, label_changes, type_changes
from .files import LoadedFile


def compare_files(new: LoadedFile, old: LoadedFile, direction: Direction) -> list[Difference]:
    """Returns the incompatible changes, then the hazards, with those first that give a wrong value."""
    writer, reader = (old, new) if direction == Direction.BACKWARD else (new, old)
    differences = _Comparison(_Version(writer), _Version(reader), Roles(direction)).differences()
    return sorted(dict.fromkeys(differences), key=lambda change: (not change.is_incompatible, not change.is_refused))


class _Version:
    """A file, with the declarations of all types that it can use: a pool does not tell what they reserve."""

    def __init__(self, loaded: LoadedFile) -> None:
        self.package = loaded.file.package
        self.pool = loaded.pool
        self.indexes: dict[str, Indexes] = {
            name: indexes for name, indexes, message in messages_of(loaded.file) if not message.options.map_entry
        }
        self.messages: dict[str, DescriptorProto] = {}
        self.enums: dict[str, EnumDescriptorProto] = {}
        for file in (loaded.file, *loaded.imports.values()):
            self.enums |= {qualified(file.package, enum.name): enum for enum in file.enum_type}
            for name, _, message in messages_of(file):
                self.messages[name] = message
                self.enums |= {qualified(name, enum.name): enum for enum in message.enum_type}

    def fields(self, name: str) -> dict[int, Any]:
        """Returns the fields and extensions of a message, by number."""
        message = self.pool.FindMessageTypeByName(name)
        return {field.number: field for field in (*message.fields, *self.pool.FindAllExtensions(message))}

    def oneofs(self, name: str) -> dict[int, str]:
        """Returns the oneof of each field that has one. proto3's `optional` is a oneof only in descriptors."""
        message = self.messages[name]
        fields = (field for field in message.field if field.HasField("oneof_index") and not field.proto3_optional)
        return {field.number: message.oneof_decl[field.oneof_index].name for field in fields}


class _Comparison:
    def __init__(self, writer: _Version, reader: _Version, roles: Roles) -> None:
        self._writer = writer
        self._reader = reader
        self._roles = roles
        self._reached = [name for name in writer.indexes if name in reader.indexes]
        self._seen: set[object] = set(self._reached)

    def differences(self) -> Iterator[Difference]:
        if self._writer.package != self._reader.package:
            changed = self._roles.changed(self._writer.package or "none", self._reader.package or "none")
            yield Difference("The package", changed, "Keep the package, or use a new subject.")
            return
        yield from self._positions()
        for name in self._reached:  # grows while fields lead to imported messages
            yield from self._message(name)

    def _positions(self) -> Iterator[Difference]:
        moved = set()
        for name, indexes in self._writer.indexes.items():
            path = name.removeprefix(f"{self._writer.package}.")
            now = self._reader.indexes.get(name)
            if now is None:
                remedy = self._roles.advice("Keep the message, even if it is unused.", "Put it in an imported file.")
                yield Difference(
                    path, f"{self._roles.only_written}, so {self._roles.reader} cannot read its records", remedy
                )
            elif now != indexes:
                moved.add(indexes)
                if indexes[:-1] not in moved:
                    changed = self._roles.changed(f"index {list(indexes)}", f"index {list(now)}")
                    remedy = "Keep the order of messages, and declare new messages and maps after them."
                    yield hazard(path, f"{changed}, and records name their message by its index", remedy)

    def _message(self, name: str) -> Iterator[Difference]:
        path = short_name(self._writer.pool.FindMessageTypeByName(name))
        written = self._writer.fields(name)
        read = self._reader.fields(name)
        old, new = self._roles.old_and_new(written, read)
        were_in = self._writer.oneofs(name)
        are_in = self._reader.oneofs(name)
        for number in sorted(written.keys() & read.keys()):
            writer = written[number]
            reader = read[number]
            # Confluent's registry compares neither extensions nor a field that enters or leaves a oneof.
            is_unchecked = writer.is_extension or reader.is_extension or were_in.get(number) != are_in.get(number)
            for difference in self._field(f"{path}.{new[number].name}", writer, reader):
                yield replace(difference, is_incompatible=False) if is_unchecked else difference
        for number in sorted(written.keys() ^ read.keys()):
            if (field := written.get(number) or read[number]).is_required:
                problem = "is new and required" if number in new else "was required and was removed"
                remedy = "Make it optional." if number in new else "Keep the field."
                yield Difference(f"{path}.{field.name}", problem, remedy)
        yield from self._oneofs(path, written, read, were_in, are_in)
        reserved = self._roles.old_and_new(self._writer, self._reader)[0].messages[name].reserved_range
        old_numbers, new_numbers = ({_key(field): field.number for field in fields.values()} for fields in (old, new))
        yield from _numbers(path, old_numbers, new_numbers, [range(span.start, span.end) for span in reserved])

    def _field(self, path: str, writer: Any, reader: Any) -> Iterator[Difference]:
        yield from type_changes(path, writer, reader, self._roles)
        yield from label_changes(path, writer, reader, self._roles)
        if not have_one_encoding(writer, reader):
            return
        if is_map(writer):
            for written, read in zip(writer.message_type.fields, reader.message_type.fields, strict=False):
                yield from self._field(f"{path}.{written.name}", written, read)
        elif writer.message_type and self._is_first_visit(writer.message_type.full_name):
            self._reached.append(writer.message_type.full_name)
        elif writer.enum_type and reader.enum_type:
            yield from self._enum(writer.enum_type, reader.enum_type)

    def _is_first_visit(self, key: object) -> bool:
        is_first = key not in self._seen
        self._seen.add(key)
        return is_first

    def _oneofs(
        self, path: str, written: dict[int, Any], read: dict[int, Any], were_in: dict[int, str], are_in: dict[int, str]
    ) -> Iterator[Difference]:
        kept = set(were_in.values()) & set(are_in.values())
        remedy = "Keep each field in or out of its oneof."
        for number, field in written.items():
            was_in = were_in.get(number)
            is_in = are_in.get(number)
            if was_in and number in read and read[number].is_required:
                yield Difference(f"{path}.{field.name}", self._roles.changed(f"the oneof {was_in}", "required"), remedy)
            elif was_in in kept and number not in read:
                way_out = self._roles.advice("Keep the field.", "Add it outside the oneof.")
                yield Difference(f"{path}.{field.name}", f"of the oneof {was_in} {self._roles.only_written}", way_out)
            elif was_in != is_in and (was_in in kept or is_in in kept):
                places = (f"the oneof {oneof}" if oneof else "no oneof" for oneof in (was_in, is_in))
                is_refused = was_in is None or was_in in kept
                yield Difference(f"{path}.{field.name}", self._roles.changed(*places), remedy, is_refused)
        for oneof in sorted(set(are_in.values()) - kept):
            numbers = [number for number in written if are_in.get(number) == oneof]
            if len({were_in.get(number, number) for number in numbers}) > 1:
                names = ", ".join(read[number].name for number in numbers)
                problem = f"is a oneof only in {self._roles.reader}, which keeps just one of {names}"
                is_refused = any(number not in were_in for number in numbers)
                yield Difference(f"{path}.{oneof}", problem, remedy, is_refused)

    def _enum(self, writer: Any, reader: Any) -> Iterator[Difference]:
        if not self._is_first_visit((writer.full_name, reader.full_name)):
            return
        old, new = self._roles.old_and_new(self._writer.enums[writer.full_name], self._reader.enums[reader.full_name])
        path = short_name(self._roles.old_and_new(writer, reader)[1])
        old_numbers, new_numbers = ({value.name: value.number for value in enum.value} for enum in (old, new))
        reserved = [range(span.start, span.end + 1) for span in old.reserved_range]
        yield from _numbers(path, old_numbers, new_numbers, reserved)
        if not reader.is_closed:  # an open enum keeps the numbers that it has no name for
            return
        outcome = f"the enum is closed in {self._roles.reader}, which drops numbers that it does not know"
        remedy = "Keep the same values in both versions, or use an open enum, as proto3 does."
        if not writer.is_closed:
            yield hazard(path, f"{self._roles.changed('open', 'closed')}: {outcome}", "Keep the enum as it was.")
        for value in writer.values:
            if value.number not in reader.values_by_number:
                yield hazard(f"{path}.{value.name}", f"{self._roles.only_written}, but {outcome}", remedy)


def _key(field: Any) -> str:
    return f"[{field.full_name}]" if field.is_extension else str(field.name)


def _numbers(path: str, old: dict[str, int], new: dict[str, int], reserved: list[range]) -> Iterator[Difference]:
    """Yields a hazard for each number that has changed or was reserved, because records hold numbers, not names."""
    # A name that keeps its number does not count: it is an alias in an enum.
    given_up = {number: name for name, number in old.items() if new.get(name) != number}
    taken = {number: name for name, number in new.items() if old.get(name) != number}
    for name, number in new.items():
        if old.get(name, number) != number:
            changed = f"changed its number from {old[name]} to {number}"
            remedy = f"Give it the number {old[name]} again."
            if other := given_up.get(number) or taken.get(old[name]):
                yield wrong_value(f"{path}.{name}", f"{changed}, so readers mix it up with {other}", remedy)
            else:
                yield hazard(f"{path}.{name}", f"{changed}, so its data is lost", remedy)
        if any(number in span for span in reserved):
            problem = f"has the number {number}, which was reserved: older records may use it for something else"
            yield hazard(f"{path}.{name}", problem, "Use a number that was never used.")
