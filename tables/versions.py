"""Unites the Arrow types of a schema's versions, and converts the values of each version to the united type.

An Avro record keeps its columns when it becomes a branch of a union, and a branch keeps its columns when it becomes the
only type. So a query that was written for one version also finds the values of the others.
"""

from collections import Counter, defaultdict
from collections.abc import Hashable
from typing import Final, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from ..schemas.schema import InvalidRecordError
from .formats import ALIASES, BRANCH, DEFAULT, DEFAULT_FOR, NULLABLE, NUMBER, RECORD
from .formats.casts import family, type_suffix
from .sources import source_of, with_source

_DIGITS_MAX: Final = 38  # polars and DuckDB refuse decimal256
LEFTOVERS: Final = ("_extra", "_unknown")
"""The columns for what a schema does not name. They come last."""
_OF_ONE_VERSION: Final = (NUMBER, ALIASES, RECORD, BRANCH, DEFAULT, DEFAULT_FOR, NULLABLE)
"""The metadata that relates a field to other versions, and is no part of its type."""


class Version(NamedTuple):
    """One writer's schema."""

    key: Hashable
    suffix: str
    """For a field that needs a second column, such as "v3"."""
    message: str = ""
    """Protobuf's field numbers count only among the versions of one message."""
    renames: bool = False
    """It is newer than all versions before it, so its names replace theirs."""
    is_chosen: bool = False
    """A record has chosen it, so it must not change how the records of other versions are read."""
    fills_older: bool = False
    """The defaults of its fields apply to the versions before it that lack them."""


class Default(NamedTuple):
    """The value of a field in a version that lacks it."""

    value: pa.Array
    giver: Hashable
    """The key of the later version that has this default."""
    first_giver: Hashable
    """That of the first version that had any."""


class Column:
    """A field at any depth, with its name in each version that has it."""

    def __init__(self, field: pa.Field) -> None:
        self.name: str = field.name
        self.first_name: Final[str] = field.name
        self._suffix = ""
        self._type = field.type  # of a nested type, only the kind counts
        self._metadata = _markers(field)
        self.children = [Column(item) for item in _items(field.type)]
        self.sources: dict[Hashable, str] = {}
        """The field's name in each version, by the version's key."""
        self._numbers: dict[str, bytes] = {}
        """The field's newest number in each Protobuf message that has it."""
        self.aliases: list[str] = []
        self.may_be_null = False
        """True if an Avro version allows null for the field."""
        self.defaults: dict[Hashable, Default] = {}
        """By the keys of the versions that lack the field."""
        self._record_names: dict[Hashable, set[str]] = {}
        """For each version of this struct, the names of its Avro record."""
        self._is_branch = _is_branch(field)
        self._records: set[str] = set()
        """The names of the Avro records whose fields are children of this column."""
        self._flattened: dict[Hashable, list[str]] = {}
        """For a version in which this field is a union, the branches that are among those records."""
        self._wrapped: dict[Hashable, str] = {}
        """For a version in which this field is a record that continues a branch, the name of that branch."""

    @property
    def _full_name(self) -> str:
        return self.name + self._suffix

    @property
    def versions(self) -> list[Hashable]:
        """The keys of this struct's versions, as its children know them."""
        return list(self._record_names)

    def default_for(self, key: Hashable) -> pa.Array:
        """Returns the field's value in a version that lacks it, with the united type."""
        default = self.defaults[key]
        return self.convert(default.value, default.giver, self._united_type())

    def field(self) -> pa.Field:
        """Returns the united field, which is nullable at any depth."""
        field = pa.field(self.name, self._united_type(), metadata=self._metadata or None)
        return with_source(field.with_name(self._full_name), source_of(field))

    def _united_type(self) -> pa.DataType:
        fields = [child.field() for child in self.children]
        if pa.types.is_struct(self._type):
            return pa.struct(fields)
        if pa.types.is_map(self._type):
            key_field, item_field = fields
            return pa.map_(key_field.with_nullable(False), item_field)
        if pa.types.is_list(self._type):
            return pa.list_(fields[0])
        return self._type

    def add(self, field: pa.Field, version: Version) -> None:
        """Adds a version of this field, which must fit."""
        self.sources[version.key] = field.name
        self.aliases += _aliases(field)
        self.may_be_null |= NULLABLE in (field.metadata or {})
        if number := (field.metadata or {}).get(NUMBER):
            self._numbers[version.message] = number
        if pa.types.is_struct(field.type):
            self._add_struct(field.type, version)
        elif not self.children:
            self._type = widened(self._type, field.type)
        else:
            for child, item in zip(self.children, _items(field.type), strict=True):
                child.add(item, version)

    def _add_struct(self, struct: pa.StructType, version: Version) -> None:
        if name := self._branch_for(struct):
            self._wrapped[version.key] = name
            self._add_fields([pa.field(name, struct, metadata={BRANCH: "true"})], version)
            return
        flattened = self._known_records_in(struct)
        flattened_names = [branch.name for branch in flattened]
        self._flattened[version.key] = flattened_names
        for branch in flattened:
            self._records |= _record_names(branch.type)
            self._add_fields(list(branch.type), version._replace(key=(version.key, branch.name)))
        self._records |= _record_names(struct)
        self._add_fields([field for field in struct if field.name not in flattened_names], version)

    def _branch_for(self, struct: pa.StructType) -> str | None:
        """Returns the name of the branch that a record continues, if there is one."""
        names = _record_names(struct)
        return next((child.name for child in self.children if child._is_branch and child.name in names), None)

    def _known_records_in(self, struct: pa.StructType) -> list[pa.Field]:
        """Returns the branches of a union whose fields are already children of this column."""
        records = [field for field in struct if _is_branch(field) and pa.types.is_struct(field.type)]
        return [record for record in records if not self._records.isdisjoint([record.name, *_aliases(record)])]

    def _add_fields(self, fields: list[pa.Field], version: Version) -> None:
        """Adds the fields of a struct to the columns that they continue, or as new columns."""
        matches = self._match(fields, version)
        for field in fields:
            child = matches.get(field.name)
            if child is None:
                child = Column(field)
                self.children.append(child)
            elif version.renames and child.name != field.name:
                child.name = field.name
                child._suffix = ""
            child.add(field, version)
            if version.fills_older and DEFAULT in (field.metadata or {}):
                self._fill_older(child, field, version.key)
        self._record_names[version.key] = _record_names(pa.struct(fields))
        self._forget_reused_numbers(version)

        taken_names = set()
        for child in self.children:  # the older column keeps its name
            while child._full_name in taken_names:
                child._suffix += f"_{version.suffix}"
            taken_names.add(child._full_name)
        self.children.sort(key=lambda child: child.name in LEFTOVERS)

    def _fill_older(self, column: Column, field: pa.Field, key: Hashable) -> None:
        """Gives a field's default to the earlier versions of its record that lack the field."""
        names = field.metadata[DEFAULT_FOR].decode().split(",")
        lacking = {older for older, record_names in self._record_names.items() if not record_names.isdisjoint(names)}
        for child in self.children:
            if child.name == column.name:  # with another type, the field is in another column
                lacking -= child.sources.keys()
        if lacking:
            batch = pa.ipc.read_record_batch(pa.py_buffer(field.metadata[DEFAULT]), pa.schema({"": field.type}))
            for older in lacking:
                first_giver = column.defaults[older].first_giver if older in column.defaults else key
                column.defaults[older] = Default(batch[0], key, first_giver)

    def _forget_reused_numbers(self, version: Version) -> None:
        """Takes a Protobuf number from a dropped field if this version has given it to a field of another name."""
        present = [child for child in self.children if version.key in child.sources]
        owners = {child._numbers.get(version.message): child.name for child in present}
        for child in self.children:
            if owners.get(child._numbers.get(version.message), child.name) != child.name:
                child._numbers.pop(version.message, None)

    def _match(self, fields: list[pa.Field], version: Version) -> dict[str, Column]:
        """Claims for each field the column that it continues, if any, and returns these by the fields' names."""
        index = _ColumnIndex(self.children, version.message)
        matches: dict[str, Column] = {}
        # The name comes first, so that no value appears under the name of another field. All fields try one sign before
        # any tries the next.
        for find_columns in (index.by_name, index.by_number, index.by_alias, index.by_former_name):
            for field in fields:
                if field.name in matches:
                    continue
                for column in find_columns(field):
                    if version.key not in column.sources and column._fits(field, version):
                        column.sources[version.key] = field.name
                        matches[field.name] = column
                        break
        return matches

    def _fits(self, field: pa.Field, version: Version) -> bool:
        """Returns True if this column can hold the field's values, if need be with a wider type."""
        if self._is_branch != _is_branch(field):
            return False
        if pa.types.is_struct(self._type):
            return pa.types.is_struct(field.type) and self._fits_struct(field.type)
        if self.children:
            pairs = zip(self.children, _items(field.type), strict=False)
            return self._type.id == field.type.id and all(child._fits(item, version) for child, item in pairs)
        widen = widened_exactly if version.is_chosen else widened
        return self._metadata == _markers(field) and widen(self._type, field.type) is not None

    def _fits_struct(self, struct: pa.StructType) -> bool:
        """Returns False for a union and a record that have nothing to do with each other."""
        are_branches = {child._is_branch for child in self.children}
        is_union = any(map(_is_branch, struct))
        is_same_kind = is_union in are_branches or not are_branches
        return is_same_kind or bool(self._known_records_in(struct) or self._branch_for(struct))

    def convert(self, array: pa.Array, key: Hashable, to: pa.DataType, path: str = "$") -> pa.Array:
        """Converts the values of one version to the united type.

        :param array: the values, with the type that this field has in that version
        :param key: the key of the version
        :param to: the type of `field()`
        :param path: names the field in an error
        :raises InvalidRecordError: a value would change
        """
        if pa.types.is_struct(to):
            return self._convert_structs(array, key, to, path)
        if self.children:
            return self._convert_lists(array, key, to, f"{path}[]")
        try:
            return array if array.type == to else array.cast(to)
        except pa.ArrowInvalid:
            raise InvalidRecordError(f"{path} has a value that its widened column of {to} would change") from None

    def _convert_structs(self, structs: pa.StructArray, key: Hashable, to: pa.StructType, path: str) -> pa.StructArray:
        is_null = structs.is_null() if structs.null_count else None
        if key in self._wrapped:
            structs = pa.StructArray.from_arrays([structs], [self._wrapped[key]])
        by_key = {key: structs}
        branches: dict[Hashable, pa.StructArray] = {}
        for name in self._flattened.get(key, ()):
            branch = branches[key, name] = structs.field(name)
            # Unlike `field`, `flatten` gives null in the rows of the other branches.
            by_key[key, name] = pa.StructArray.from_arrays(branch.flatten(), fields=branch.type)

        arrays = []
        for child, field in zip(self.children, to, strict=True):
            pieces = [
                child.convert(values.field(child.sources[own_key]), own_key, field.type, f"{path}.{child.name}")
                for own_key, values in by_key.items()
                if own_key in child.sources
            ]
            for own_key in by_key.keys() & child.defaults.keys():
                default, later_key, _ = child.defaults[own_key]
                default = child.convert(default, later_key, field.type, f"{path}.{child.name}")
                pieces.append(default.take(pc.if_else(branches.get(own_key, structs).is_valid(), 0, None)))
            if len(pieces) > 1:
                arrays.append(pc.coalesce(*pieces))
            else:
                arrays.append(pieces[0] if pieces else pa.nulls(len(structs), field.type))
        return pa.StructArray.from_arrays(arrays, fields=to, mask=is_null)

    def _convert_lists(self, lists: pa.ListArray, key: Hashable, to: pa.DataType, path: str) -> pa.Array:
        """Converts the items of lists or maps. In Arrow, a map is a list of structs with a key and a value."""
        if pa.types.is_map(to):
            key_column, value_column = self.children
            map_keys, map_values = lists.values.flatten()
            map_keys = key_column.convert(map_keys, key, to.key_type, path)
            map_values = value_column.convert(map_values, key, to.item_type, path)
            items = pa.StructArray.from_arrays([map_keys, map_values], fields=_items(to))
        else:
            items = self.children[0].convert(lists.values, key, to.value_type, path)
        validity, offsets, *_ = lists.buffers()
        return pa.Array.from_buffers(to, len(lists), [validity, offsets], offset=lists.offset, children=[items])


class _ColumnIndex:
    """Finds the columns of a struct that may be the same as a field of a new version."""

    def __init__(self, columns: list[Column], message: str) -> None:
        self._message = message
        self._by_number: dict[tuple[str, bytes | None], list[Column]] = defaultdict(list)
        self._by_name: dict[str, list[Column]] = defaultdict(list)
        self._by_former_name: dict[str, list[Column]] = defaultdict(list)
        for column in columns:
            self._by_name[column.name].append(column)
            for number in column._numbers.items():
                self._by_number[number].append(column)
            for name in set(column.sources.values()):
                self._by_former_name[name].append(column)

    def by_number(self, field: pa.Field) -> list[Column]:
        number = (field.metadata or {}).get(NUMBER)
        namesakes = self._by_former_name[field.name]  # if the name was another field's, it must not get these values
        return [column for column in self._by_number[self._message, number] if not namesakes or column in namesakes]

    def by_name(self, field: pa.Field) -> list[Column]:
        return self._by_name[field.name]

    def by_alias(self, field: pa.Field) -> list[Column]:
        return [column for alias in _aliases(field) for column in self._by_former_name[alias]]

    def by_former_name(self, field: pa.Field) -> list[Column]:
        if NUMBER in (field.metadata or {}):  # in Protobuf, a new field may take the name that another has given up
            return []
        return self._by_former_name[field.name]


def with_split_fields_renamed(arrow_type: pa.DataType) -> pa.DataType:
    """Returns a united type in which no column has the name of a field with several, as its query would miss values.

    Such a column gets its type as a suffix.
    """
    items = [item.with_type(with_split_fields_renamed(item.type)) for item in _items(arrow_type)]
    if items:
        return pa.map_(*items) if pa.types.is_map(arrow_type) else pa.list_(*items)
    if not pa.types.is_struct(arrow_type):
        return arrow_type
    counts = Counter(map(source_of, arrow_type))
    taken_names = {name.lower() for name in arrow_type.names}
    columns = []
    for column in arrow_type:
        name = column.name
        source = source_of(column)
        if name == source and counts[source] > 1 and source not in LEFTOVERS:
            while name.lower() in taken_names:
                name += type_suffix(column.type)
            taken_names.add(name.lower())
        columns.append(with_source(column.with_name(name).with_type(with_split_fields_renamed(column.type)), source))
    return pa.struct(columns)


def _items(arrow_type: pa.DataType) -> list[pa.Field]:
    """Returns the inner fields of a map or a list, and none for other types."""
    if pa.types.is_map(arrow_type):
        return [arrow_type.key_field, arrow_type.item_field]
    if pa.types.is_list(arrow_type):
        return [arrow_type.value_field]
    return []


def _aliases(field: pa.Field) -> list[str]:
    return list(filter(None, (field.metadata or {}).get(ALIASES, b"").decode().split(",")))


def _is_branch(field: pa.Field) -> bool:
    return BRANCH in (field.metadata or {})


def _record_names(struct: pa.StructType) -> set[str]:
    """Returns the names of an Avro record, and none for any other struct."""
    names = (struct.field(0).metadata or {}).get(RECORD) if struct.num_fields else None
    return set(names.decode().split(",")) if names else set()


def _markers(field: pa.Field) -> dict[bytes, bytes]:
    """Returns the metadata that belongs to the type, such as the sign that a string is JSON text."""
    return {name: value for name, value in (field.metadata or {}).items() if name not in _OF_ONE_VERSION}


def widened(first: pa.DataType, second: pa.DataType) -> pa.DataType | None:
    """Returns a type for the values of both types, or None if there is none."""
    if first == second:
        return first
    if pa.types.is_decimal(first) or pa.types.is_decimal(second):
        return _widened_decimal(first, second)
    families = (_is_integer_or_float, pa.types.is_temporal)
    if not any(is_member(first) and is_member(second) for is_member in families):
        return None
    has_sign = pa.types.is_signed_integer(first) or pa.types.is_signed_integer(second)
    if has_sign and pa.uint64() in (first, second):
        return None
    try:
        united = pa.unify_schemas([pa.schema({"": first}), pa.schema({"": second})], promote_options="permissive")
    except pa.ArrowException:
        return None
    return united.field(0).type


def widened_exactly(first: pa.DataType, second: pa.DataType) -> pa.DataType | None:
    """Returns what `widened` does, but only a type that holds every value of both as the same sort of value."""
    is_float = pa.types.is_floating
    has_nanoseconds = any(pa.types.is_timestamp(kind) and kind.unit == "ns" for kind in (first, second))
    is_same_sort = family(first) == family(second) and is_float(first) == is_float(second)
    return widened(first, second) if first == second or (is_same_sort and not has_nanoseconds) else None


def _widened_decimal(*types: pa.DataType) -> pa.DataType | None:
    """Returns a decimal for the values of decimals and integers. Arrow would also take floats, and round them."""
    if not all(pa.types.is_decimal(kind) or pa.types.is_integer(kind) for kind in types):
        return None
    scale = max(getattr(kind, "scale", 0) for kind in types)
    whole_digits = max(
        kind.precision - kind.scale if pa.types.is_decimal(kind) else len(str(2**kind.bit_width)) for kind in types
    )
    return pa.decimal128(whole_digits + scale, scale) if whole_digits + scale <= _DIGITS_MAX else None


def _is_integer_or_float(arrow_type: pa.DataType) -> bool:
    return bool(pa.types.is_integer(arrow_type) or pa.types.is_floating(arrow_type))
