"""Follows a reader through the data of a writer, and names each field at which it fails or misreads. Pure."""

from collections import Counter
from collections.abc import Iterator
from dataclasses import replace
from functools import cache
from typing import Final

from ..schema import Difference, Direction, wrong_value
from .hazards import ANOTHER_FIELD, branch_hazards, default_hazards, describe, looks_generated, value_hazards
from .model import NO_DEFAULT, Field, Type
from .printer import text_of
from .resolution import PROMOTIONS, Branches, can_read, names_match, sources, unreadable_symbols

# The constants of Java's `SchemaCompatibility.SchemaIncompatibilityType`.
_NAME_MISMATCH: Final = "NAME_MISMATCH"
_FIXED_SIZE_MISMATCH: Final = "FIXED_SIZE_MISMATCH"
_MISSING_ENUM_SYMBOLS: Final = "MISSING_ENUM_SYMBOLS"
_MISSING_DEFAULT: Final = "READER_FIELD_MISSING_DEFAULT_VALUE"
_TYPE_MISMATCH: Final = "TYPE_MISMATCH"
_MISSING_UNION_BRANCH: Final = "MISSING_UNION_BRANCH"


def differences(new: Type, old: Type, direction: Direction) -> list[Difference]:
    """Returns the differences between two versions. One of them is incompatible exactly if Java's check fails."""
    reader, writer = (new, old) if direction is Direction.BACKWARD else (old, new)
    walk = _Walk(reader, is_reader_new=direction is Direction.BACKWARD)
    distinct = list(dict.fromkeys(walk.types(reader, writer, new.root_path)))
    if can_read(reader, writer):
        # Java's check accepts any branch of a union that fits, even if no reader would pick that one.
        distinct = [replace(difference, is_incompatible=False, kinds=()) for difference in distinct]
    if walk.generated_defaults and text_of(new, has_defaults=False) == text_of(old, has_defaults=False):
        problem = "differs only in a default that looks generated, so each start of the program may add a version"
        remedy = "Give it a constant default, or none."
        distinct += [Difference(path, problem, remedy, False, is_remark=True) for path in walk.generated_defaults]
    return distinct


class _Walk:
    def __init__(self, reader: Type, *, is_reader_new: bool) -> None:
        self.generated_defaults: list[str] = []
        self._is_reader_new = is_reader_new
        self._seen: set[tuple[Type, Type]] = set()
        self._branches = cache(Branches)
        self._alias_owners = _alias_owners(reader)

    def types(self, reader: Type, writer: Type, path: str) -> Iterator[Difference]:
        if reader.kind == "union":
            for branch in writer.members if writer.kind == "union" else [writer]:
                yield from map(_inside_union, self._branch(reader, branch, path))
        elif writer.kind == "union":
            for branch in writer.members:
                yield from self._branch(reader, branch, path)
        elif reader.kind != writer.kind and reader.kind not in PROMOTIONS.get(writer.kind, ()):
            yield Difference(path, self._change(reader, writer), ANOTHER_FIELD, kinds=(_TYPE_MISMATCH,))
        elif (reader, writer) not in self._seen:
            self._seen.add((reader, writer))
            yield from self._names(reader, writer, path)
            yield from _hazards(path, value_hazards(reader, writer, self._change(reader, writer)))
            yield from self._contents(reader, writer, path)

    def _branch(self, reader: Type, writer: Type, path: str) -> Iterator[Difference]:
        union = reader if reader.kind == "union" else Type("union", members=[reader])
        fitting = self._branches(union).for_writer(writer)
        alike = [branch for branch in union.members if branch.kind == writer.kind] if len(union.members) <= 2 else []
        if fitting:
            best = max(fitting, key=lambda branch: branch.branch_name == writer.branch_name)
            yield from self.types(best, writer, path)
            if best is not fitting[0]:
                yield from _hazards(path, branch_hazards(fitting[0], best))
        elif len(alike) == 1:  # most likely, it has been renamed
            yield from self.types(alike[0], writer, path)
        else:
            yield self._missing_branch(reader, writer, path)

    def _missing_branch(self, reader: Type, writer: Type, path: str) -> Difference:
        kinds = (_MISSING_UNION_BRANCH if reader.kind == "union" else _TYPE_MISMATCH,)
        if self._is_reader_new:
            remedy = f"Keep {writer} in a union with the new type."
            return Difference(path, f"can no longer be {writer}", remedy, kinds=kinds)
        return Difference(path, f"can now be {writer}, which the old version cannot read", ANOTHER_FIELD, kinds=kinds)

    def _names(self, reader: Type, writer: Type, path: str) -> Iterator[Difference]:
        remedy = "Keep the name."
        if self._is_reader_new and (writer.namespace or not reader.namespace):
            remedy = f'Keep the name, or add "aliases": ["{writer.full_name}"] to the type.'
        if not names_match(reader, writer):
            yield Difference(path, self._change(reader, writer), remedy, kinds=(_NAME_MISMATCH,))
        elif writer.full_name not in (reader.full_name, *reader.aliases):
            problem = f"{self._change(reader, writer)}, and some readers compare the namespace, too"
            yield Difference(path, problem, remedy, is_incompatible=False)
        elif others := self._alias_owners.get(writer.full_name, set()) - {reader.full_name}:
            problem = f"is a {writer.full_name}, which is also an alias of {min(others)}, so Java takes it for that"
            yield Difference(path, problem, "Remove the alias.", is_incompatible=False)

    def _contents(self, reader: Type, writer: Type, path: str) -> Iterator[Difference]:
        if reader.size != writer.size:
            old, new = self._old_and_new(reader, writer)
            problem = f"changes its size from {old.size} to {new.size} bytes"
            yield Difference(path, problem, ANOTHER_FIELD, kinds=(_FIXED_SIZE_MISMATCH,))
        if symbols := ", ".join(unreadable_symbols(reader, writer)):
            if self._is_reader_new:
                problem = f"no longer has {symbols}"
                remedy = 'Keep the symbols, or give the enum itself a "default"; that of the field does not help.'
            else:
                problem = f"now has {symbols}, which the old version cannot read"
                remedy = 'First register a version in which the enum itself has a "default".'
            yield Difference(path, problem, remedy, kinds=(_MISSING_ENUM_SYMBOLS,))
        for item, written in zip(reader.members, writer.members, strict=True):
            yield from self.types(item, written, path + ("[]" if reader.kind == "array" else "{}"))
        taken = Counter(source.name for field in reader.fields.values() for source in sources(field, writer))
        for field in reader.fields.values():
            yield from self._field(field, reader, writer, f"{path}.{field.name}")
        for name in (name for name, count in taken.items() if count > 1):
            problem = "is claimed by several fields through aliases, and only one of them gets its value"
            yield Difference(f"{path}.{name}", problem, "Remove the alias.", is_incompatible=False)

    def _field(self, field: Field, reader: Type, writer: Type, path: str) -> Iterator[Difference]:
        candidates = sources(field, writer)
        if len(candidates) > 1:
            names = " and ".join(candidate.name for candidate in candidates)
            yield Difference(path, f"matches both {names} through its aliases", "Remove the alias.")
        elif candidates:
            yield from self.types(field.type, candidates[0].type, path)
            if field.default != candidates[0].default and looks_generated(field) and looks_generated(candidates[0]):
                self.generated_defaults.append(path)
        elif field.default is NO_DEFAULT:
            yield self._missing_default(field, path)
        else:
            yield from self._renames(field, reader, writer, path)
            yield from _hazards(path, default_hazards(field))

    def _renames(self, field: Field, reader: Type, writer: Type, path: str) -> Iterator[Difference]:
        """Yields a difference if the reader's field takes its default, although the writer has it by another name."""
        for renamed in (written for written in writer.fields.values() if field.name in written.aliases):
            problem = f"is written as {renamed.name}, and only a reader's aliases count, so it is read as its default"
            if self._is_reader_new or renamed.name in reader.fields:  # this version only adds or removes a field
                yield Difference(path, problem, "Keep the name.", is_incompatible=False)
            else:
                alias = f'"aliases": ["{renamed.name}"]'
                yield wrong_value(path, problem, f"Keep the name, or first give all readers a version with {alias}.")

    def _missing_default(self, field: Field, path: str) -> Difference:
        if not self._is_reader_new:
            remedy = "Keep it, or first register a version that gives it a default."
            return Difference(
                path, "was removed, and has no default in the old version", remedy, kinds=(_MISSING_DEFAULT,)
            )
        is_nullable = any(branch.kind == "null" for branch in field.type.members) and field.type.kind == "union"
        advice = 'Add "default": null' if is_nullable else "Give it a default"
        remedy = f'{advice}, or, if it was renamed, "aliases".'
        return Difference(path, "is new and has no default", remedy, kinds=(_MISSING_DEFAULT,))

    def _change(self, reader: Type, writer: Type) -> str:
        return "changes from {} to {}".format(*map(describe, self._old_and_new(reader, writer)))

    def _old_and_new(self, reader: Type, writer: Type) -> tuple[Type, Type]:
        return (writer, reader) if self._is_reader_new else (reader, writer)


def _inside_union(difference: Difference) -> Difference:
    """Adds the constant with which Java reports every incompatibility inside a union of the reader."""
    if not difference.kinds or _MISSING_UNION_BRANCH in difference.kinds:
        return difference
    return replace(difference, kinds=(*difference.kinds, _MISSING_UNION_BRANCH))


def _hazards(path: str, hazards: Iterator[tuple[str, str]]) -> list[Difference]:
    return [Difference(path, problem, remedy, is_incompatible=False) for problem, remedy in hazards]


def _alias_owners(root: Type) -> dict[str, set[str]]:
    """Returns, for each alias of a type, the full names of the types that have it."""
    owners: dict[str, set[str]] = {}
    seen = {root}
    rest = [root]
    while rest:
        schema = rest.pop()
        for alias in schema.aliases:
            owners.setdefault(alias, set()).add(schema.full_name)
        unseen = {*schema.members, *(field.type for field in schema.fields.values())} - seen
        seen |= unseen
        rest += unseen
    return owners
