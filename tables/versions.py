"""Unites the Arrow types of a schema's versions, and converts the values of each version to the united type."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable
from typing import NamedTuple

import pyarrow as pa

from .formats import ALIASES, NUMBER


class Version(NamedTuple):
    """One writer's schema."""

    key: Hashable
    suffix: str
    """For a field that needs a second column, such as "v3"."""
    message: str = ""
    """Protobuf's field numbers count only among the versions of one message."""
    renames: bool = False
    """It is newer than all versions before it, so its names replace theirs."""


class Column:
    """A field at any depth, with its name in each version that has it."""

    def __init__(self, field: pa.Field) -> None:
        self.name: str = field.name
        self._suffix = ""
        self._type = field.type  # of a nested type, only the kind counts
        self._metadata = _markers(field)
        self._children = [Column(each) for each in _items(field.type)]
        self.sources: dict[Hashable, str] = {}
        self._numbers: set[tuple[str, bytes | None]] = set()

    def field(self) -> pa.Field:
        """Returns the united field, which is nullable at any depth."""
        inner, of = [each.field() for each in self._children], self._type
        if pa.types.is_struct(of):
            of = pa.struct(inner)
        elif inner:
            of = pa.map_(inner[0].with_nullable(False), inner[1]) if pa.types.is_map(of) else pa.list_(inner[0])
        return pa.field(self.name + self._suffix, of, metadata=self._metadata or None)

    def add(self, field: pa.Field, version: Version) -> None:
        """Adds a version of this field, which must fit."""
        self.sources[version.key] = field.name
        if number := (field.metadata or {}).get(NUMBER):
            self._numbers.add((version.message, number))
        if pa.types.is_struct(field.type):
            self._add_fields(list(field.type), version)
        elif not self._children:
            self._type = _widened(self._type, field.type)
        else:
            for child, item in zip(self._children, _items(field.type), strict=True):
                child.add(item, version)

    def _add_fields(self, fields: list[pa.Field], version: Version) -> None:
        # A number is the best sign that two fields are the same. Then come a name, an alias, and a former name.
        known: dict[Hashable, list[Column]] = defaultdict(list)
        for column in self._children:
            for sign in {*column._numbers, column.name, *((name,) for name in column.sources.values())}:
                known[sign].append(column)
        found: dict[str, Column] = {}
        for signs in zip(*(_signs(field, version) for field in fields), strict=True):
            for field, own in zip(fields, signs, strict=True):
                for column in (column for sign in own for column in known[sign]):
                    if field.name not in found and version.key not in column.sources and column._fits(field):
                        found[field.name], column.sources[version.key] = column, field.name
        for field in fields:
            if (child := found.get(field.name)) is None:
                self._children.append(child := Column(field))
            elif version.renames and child.name != field.name:
                child.name, child._suffix = field.name, ""
            child.add(field, version)
        taken = set()
        for child in self._children:  # the older column keeps its name
            while child.name + child._suffix in taken:
                child._suffix += f"_{version.suffix}"
            taken.add(child.name + child._suffix)

    def _fits(self, field: pa.Field) -> bool:
        if pa.types.is_struct(self._type) or self._children:
            pairs = zip(self._children, _items(field.type), strict=False)
            return self._type.id == field.type.id and all(child._fits(item) for child, item in pairs)
        return self._metadata == _markers(field) and _widened(self._type, field.type) is not None

    def convert(self, array: pa.Array, key: Hashable, to: pa.DataType) -> pa.Array:
        """Converts the values of a version. `to` is the type of `field()`.

        :raises pa.ArrowInvalid: one would change
        """
        if pa.types.is_struct(to):
            fields = [
                child.convert(array.field(child.sources[key]), key, field.type)
                if key in child.sources
                else pa.nulls(len(array), field.type)
                for child, field in zip(self._children, to, strict=True)
            ]
            return pa.StructArray.from_arrays(fields, fields=to, mask=array.is_null() if array.null_count else None)
        if not self._children:
            return array if array.type == to else array.cast(to)
        parts = array.values.flatten() if pa.types.is_map(to) else [array.values]
        inner = [c.convert(part, key, f.type) for c, part, f in zip(self._children, parts, _items(to), strict=True)]
        if pa.types.is_map(to):
            inner = [pa.StructArray.from_arrays(inner, fields=_items(to))]
        return pa.Array.from_buffers(to, len(array), array.buffers()[:2], offset=array.offset, children=inner)


def _signs(field: pa.Field, version: Version) -> tuple[list[Hashable], ...]:
    metadata = field.metadata or {}
    aliases: list[Hashable] = [(name,) for name in metadata.get(ALIASES, b"").decode().split(",") if name]
    return (
        [(version.message, metadata.get(NUMBER))],
        [field.name],
        aliases,
        [] if NUMBER in metadata else [(field.name,)],
    )


def _items(of: pa.DataType) -> list[pa.Field]:
    return [of.key_field, of.item_field] if pa.types.is_map(of) else [of.value_field] if pa.types.is_list(of) else []


def _markers(field: pa.Field) -> dict[bytes, bytes]:
    """The metadata that belongs to the type, such as the sign that a string is JSON text."""
    return {name: value for name, value in (field.metadata or {}).items() if name not in (NUMBER, ALIASES)}


def _widened(one: pa.DataType, other: pa.DataType) -> pa.DataType | None:
    """Returns a type for the values of both. Arrow alone would also unite decimals with floats, and round them."""
    kinds = pa.types
    families = (lambda of: kinds.is_integer(of) or kinds.is_floating(of), kinds.is_decimal, kinds.is_temporal)
    if one == other or not any(family(one) and family(other) for family in families):
        return one if one == other else None
    if pa.uint64() in (one, other) and any(map(kinds.is_signed_integer, (one, other))):
        return None
    try:
        return pa.unify_schemas([pa.schema({"": one}), pa.schema({"": other})], promote_options="permissive")[0].type
    except pa.ArrowException:
        return None
