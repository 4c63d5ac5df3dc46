"""Whether one schema can read the data of another, by the rules of Java's `SchemaCompatibility`. Pure."""

from collections.abc import Iterator
from functools import cache
from typing import Final

from .model import NO_DEFAULT, Field, Type

PROMOTIONS: Final = {
    "int": ("long", "float", "double"),
    "long": ("float", "double"),
    "float": ("double",),
    "string": ("bytes",),
    "bytes": ("string",),
}
"""Type promotions: the other types that can read each type."""


def can_read(reader: Type, writer: Type) -> bool:
    """Returns the verdict of `checkReaderWriterCompatibility`. It ignores logical types."""
    verdicts: dict[tuple[Type, Type], bool] = {}
    branches = cache(Branches)

    def judge(reader: Type, writer: Type) -> bool:
        if (reader, writer) not in verdicts:
            verdicts[reader, writer] = True  # while a recursive type is being judged
            if reader.kind == "union" and writer.kind != "union":
                verdicts[reader, writer] = any(judge(branch, writer) for branch in branches(reader).for_writer(writer))
            else:
                verdicts[reader, writer] = False not in list(conditions(reader, writer))
        return verdicts[reader, writer]

    def conditions(reader: Type, writer: Type) -> Iterator[bool]:
        if writer.kind == "union":
            yield from (judge(reader, branch) for branch in writer.members)
        elif reader.kind != writer.kind:
            yield reader.kind in PROMOTIONS.get(writer.kind, ())
        else:
            yield names_match(reader, writer) and reader.size == writer.size and not unreadable_symbols(reader, writer)
            yield from map(judge, reader.members, writer.members, strict=False)
            for field in reader.fields.values():
                candidates = sources(field, writer)
                yield (
                    len(candidates) == 1 and judge(field.type, candidates[0].type)
                    if candidates
                    else field.default is not NO_DEFAULT
                )

    return judge(reader, writer)


def names_match(reader: Type, writer: Type) -> bool:
    """Returns True if the reader's type has the writer's name, or an alias for it.

    The namespace counts only in an alias. An alias cannot lead from a namespace to none.
    """
    is_alias = writer.full_name in reader.aliases and bool(writer.namespace or not reader.namespace)
    return reader.name == writer.name or is_alias


def unreadable_symbols(reader: Type, writer: Type) -> list[str]:
    """Returns the symbols of the writer's enum for which the reader has neither the symbol nor a default."""
    return sorted(set(writer.symbols) - set(reader.symbols)) if reader.default_symbol is None else []


def sources(field: Field, writer: Type) -> list[Field]:
    """Returns the writer's fields that a reader's field would take its value from."""
    return [writer.fields[name] for name in (field.name, *field.aliases) if name in writer.fields]


class Branches:
    """The branches of a reader's union, indexed so that a large union is not searched for each type of the writer."""

    def __init__(self, union: Type) -> None:
        self._members = union.members
        self._positions: dict[tuple[str, str], list[int]] = {}
        for position, branch in enumerate(union.members):
            for name in (branch.name, *branch.aliases):
                self._positions.setdefault((branch.kind, name), []).append(position)

    def for_writer(self, writer: Type) -> list[Type]:
        """Returns the branches that a reader considers for the writer's type, in the order of the union."""
        keys = [(writer.kind, writer.name), (writer.kind, writer.full_name)]
        keys += [(kind, "") for kind in PROMOTIONS.get(writer.kind, ())]
        positions = {position for key in keys for position in self._positions.get(key, ())}
        return [
            self._members[position] for position in sorted(positions) if names_match(self._members[position], writer)
        ]
