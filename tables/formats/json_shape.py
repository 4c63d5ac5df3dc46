"""The columns of JSON that has no schema. They are learned from records, and a column never changes what it means.

* A field has one kind of values: the table's, or else the commonest. A value of another kind makes its record bad.
* A value goes into each column of its field that holds it. Only numbers can need several, as when a table's column of
  integers gets a fraction.
* Null, `[]` and `{}` show no type, so they get no column. They are called blank.
* A field that cannot have a column goes into `_extra`: a list of mixed types, a name that differs from another only by
  case, and all fields beyond the limits.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from decimal import Decimal
from typing import Any, Final

import pyarrow as pa

from ...base.exact_json import NUMBER_CLASSES
from ...schemas.schema import InvalidRecordError
from ..sources import source_of, with_source
from .casts import LISTS, family, type_name
from .json_types import BAD_NAME, DEPTH_MAX, EXTRA, Part
from .json_values import NUMBERS, converted, number_for

FIELDS_MAX: Final = 1000
"""For all levels together. One record can take half of those that are free, so that it cannot shut out the others."""
_NESTED_FIELDS_MAX: Final = 250
"""For one object within the record. One with more has names that are data, such as ids."""
_BLANKS_MAX: Final = 500
_NUMBER_TYPES: Final = (pa.int64(), pa.decimal128(38, 0), pa.float64())

type Kind = tuple[int, type]
"""The levels of lists around the leaves of a value, and their type. All numbers have the type `Decimal`."""


@dataclass(eq=False)
class Column:
    """The values of one field that are scalars or objects of one type, within `depth` levels of lists."""

    name: str
    source: str
    depth: int
    leaf: Part | Fields
    is_new: bool = False
    """No table has it yet, so it can still get another type."""

    def holds(self, depth: int, leaves: list[Any]) -> bool:
        """Returns True if the value that `leaves_of` has taken apart fits."""
        if not leaves:
            return 0 < depth <= self.depth
        if depth != self.depth:
            return False
        if isinstance(self.leaf, Fields):
            return all(type(leaf) is dict for leaf in leaves)
        try:
            for leaf in leaves:
                converted(leaf, self.leaf)
        except InvalidRecordError:
            return False
        return True

    @property
    def is_numeric(self) -> bool:
        return isinstance(self.leaf, Part) and self.leaf.kind in NUMBERS

    def is_continued_by(self, wanted: Column) -> bool:
        """Returns True if the numbers that this column cannot hold get the wanted one, and are not bad."""
        are_numbers = self.is_numeric and wanted.is_numeric and self.depth == wanted.depth
        return are_numbers and (self.is_new or pa.types.is_integer(self.leaf.type))

    def field(self) -> pa.Field:
        arrow_type = self.leaf.type
        for _ in range(self.depth):
            arrow_type = pa.list_(arrow_type)
        return with_source(pa.field(self.name, arrow_type), self.source)


class Fields:
    """The columns of the objects at one place in the records."""

    def __init__(self, path: str, level: int) -> None:
        self.path = path
        self.level = level
        self.columns: list[Column] = []
        self.by_source: dict[str, list[Column]] = defaultdict(list)
        self.blanks: dict[str, Any] = {}
        """An example of each field that was only ever blank, so that pyarrow's reader can be told about it."""
        self._names: set[str] = set()
        self._sources: dict[str, str] = {}

    @property
    def type(self) -> pa.StructType:
        return pa.struct([column.field() for column in self.columns])

    def holding(self, source: str, depth: int, leaves: list[Any]) -> list[Column]:
        """Returns the columns of a field into which its value goes."""
        return [column for column in self.by_source.get(source, ()) if column.holds(depth, leaves)]

    def has_column_for(self, source: str) -> bool:
        """Returns True if the field has a column, even one that JSON cannot fill."""
        return self._sources.get(source.lower()) == source

    def may_have(self, source: str) -> bool:
        """Returns True if a field with this name can have a column. DuckDB and Spark ignore the case of names."""
        is_usable = bool(source) and not BAD_NAME.search(source) and (self.level > 0 or source != EXTRA.name)
        return is_usable and self._sources.get(source.lower(), source) == source

    def reserve(self, name: str, source: str) -> None:
        """Keeps new columns from this name, and from other spellings of this source."""
        self._names.add(name.lower())
        self._sources.setdefault(source.lower(), source)

    def add(self, column: Column) -> None:
        """Adds a column. A new one gets its type as a suffix if its name is taken."""
        while column.is_new and column.name.lower() in self._names:
            column.name += f"_{type_name(column.field().type)}"
        self.reserve(column.name, column.source)
        self.columns.append(column)
        self.by_source[column.source].append(column)


class Shape:
    """The columns of a topic's records.

    :param known: the columns of a table, whose types are kept
    :param timezone: for the texts without a zone in a known column of times
    :param inferred_count: how many of the known fields were inferred, at most. Only those count towards the limit.
    :param kinds: by their paths, the kinds of some new fields. Any other gets the kind of its first value.
    """

    def __init__(
        self, known: pa.StructType, timezone: str | None, inferred_count: int, kinds: Mapping[str, Kind]
    ) -> None:
        self._timezone = timezone
        self._kinds = kinds
        self.has_mixed_kinds = False
        """A new field has had values of several kinds."""
        self.field_count = 0
        self._blank_count = 0
        self._allowance = 0
        self.root = Fields("$", level=0)
        self._add_known(self.root, pa.struct([column for column in known if column.name != EXTRA.name]))
        self.field_count = min(self.field_count, inferred_count)
        self.is_limited = False
        """A field got no column because of a limit."""
        self.widenings = 0
        """How often a column of integers has become one of doubles."""

    def learn(self, record: dict[str, Any]) -> None:
        """Adds the columns that a parsed record needs."""
        self._allowance = (FIELDS_MAX - self.field_count + 1) // 2  # rounded up, or the last one would stay free
        self._learn_members(self.root, record)

    def _learn_members(self, fields: Fields, members: dict[str, Any]) -> None:
        for source, value in members.items():
            depth, leaves = leaves_of(value)
            columns = fields.holding(source, depth, leaves)
            if columns:
                for column in columns:
                    self._learn_within(column, leaves)
            elif is_blank(value):
                self._note_blank(fields, source, value)
            else:
                self._make_room(fields, source, depth, leaves)

    def _learn_within(self, column: Column, leaves: list[Any]) -> None:
        if isinstance(column.leaf, Fields):
            for members in leaves:
                self._learn_members(column.leaf, members)

    def _note_blank(self, fields: Fields, source: str, value: Any) -> None:
        is_new = source not in fields.blanks or (value is not None and value != fields.blanks[source])
        if is_new and self._blank_count + _size_of(value) <= _BLANKS_MAX:
            self._blank_count += _size_of(value)
            fields.blanks[source] = value

    def _make_room(self, fields: Fields, source: str, depth: int, leaves: list[Any]) -> None:
        """Widens or adds a column for a value that none holds, if it can have one."""
        level = fields.level + depth + 1
        path = f"{fields.path}.{source}"
        leaf = _leaf_for(leaves, path, level)
        if leaf is None or level >= DEPTH_MAX or not fields.may_have(source):
            return
        if path in self._kinds and self._kinds[path] != _kind_of(depth, leaves):
            return
        column = Column(source, source, depth, leaf, is_new=True)
        if self._widen(fields, column):
            return
        siblings = fields.by_source.get(source, [])
        if fields.has_column_for(source) and not any(sibling.is_continued_by(column) for sibling in siblings):
            self.has_mixed_kinds |= any(sibling.is_new for sibling in siblings)
            return
        if self._allowance <= 0 or (fields.level > 0 and len(fields.columns) >= _NESTED_FIELDS_MAX):
            self.is_limited = True
            return

        self._allowance -= 1
        self._learn_within(column, leaves)
        if isinstance(leaf, Fields) and not leaf.columns:  # Parquet has no empty struct
            return
        self.field_count += 1
        fields.add(column)

    def _widen(self, fields: Fields, wanted: Column) -> bool:
        """Gives a column of integers the wanted type, if no table has it yet or Iceberg can do the same."""
        for column in fields.by_source.get(wanted.source, ()):
            if column.depth == wanted.depth and column.is_numeric and wanted.is_numeric:
                change = (column.leaf.type, wanted.leaf.type)
                if change == (pa.int32(), pa.int64()) or (column.is_new and change[0] == pa.int64()):
                    column.leaf = wanted.leaf
                    self.widenings += 1
                    return True
        return False

    def _add_known(self, fields: Fields, known: pa.StructType) -> None:
        for field in known:
            source = source_of(field)
            depth = 0
            leaf_type = field.type
            while isinstance(leaf_type, LISTS):
                depth += 1
                leaf_type = leaf_type.value_type
            leaf = self._known_leaf(leaf_type, f"{fields.path}.{source}", fields.level + depth + 1)
            self.field_count += 1
            if leaf is None:
                fields.reserve(field.name, source)
            else:
                fields.add(Column(field.name, source, depth, leaf))

    def _known_leaf(self, arrow_type: pa.DataType, path: str, level: int) -> Part | Fields | None:
        """Returns what reads JSON into a known type, or None if JSON has no such values."""
        if pa.types.is_struct(arrow_type):
            fields = Fields(path, level)
            self._add_known(fields, arrow_type)
            return fields if fields.columns else None
        if pa.types.is_map(arrow_type):
            item = self._known_scalar(arrow_type.item_type, f"{path}[]")
            if item is None or family(arrow_type.key_type) != "string":
                return None
            return Part(path, "map", pa.map_(pa.string(), item.type), {"item": item})
        return self._known_scalar(arrow_type, path)

    def _known_scalar(self, arrow_type: pa.DataType, path: str) -> Part | None:
        if family(arrow_type) == "string" or arrow_type == pa.uuid():
            return Part(path, "string")
        if pa.types.is_timestamp(arrow_type) or pa.types.is_date(arrow_type):
            return Part(path, "string", arrow_type, timezone=self._timezone)
        if pa.types.is_decimal(arrow_type):
            return Part(path, "number", arrow_type)
        if family(arrow_type) == "number":  # a column of 32-bit floats is widened once a value needs it
            return _number_part(path, pa.float64() if pa.types.is_floating(arrow_type) else arrow_type)
        return Part(path, "boolean", arrow_type) if arrow_type == pa.bool_() else None


def leaves_of(value: Any) -> tuple[int, list[Any]]:
    """Returns how many levels of lists a parsed value has, and what is within them, without nulls."""
    if type(value) is not list:
        return 0, [] if value is None else [value]
    depth = 0
    leaves = [value]
    while leaves and all(type(leaf) is list for leaf in leaves):
        depth += 1
        leaves = [item for items in leaves for item in items if item is not None]
    return depth, leaves


def commonest_kinds(records: Iterable[dict[str, Any]]) -> dict[str, Kind]:
    """Returns the commonest kind of each field by its path, and the first of those that are equally common."""
    counts = Counter(pair for record in records for pair in _kinds_in(record, "$", level=0))
    kinds: dict[str, Kind] = {}
    for (path, kind), _ in counts.most_common():
        kinds.setdefault(path, kind)
    return kinds


def _kinds_in(members: dict[str, Any], outer: str, level: int) -> Iterator[tuple[str, Kind]]:
    for source, value in members.items():
        depth, leaves = leaves_of(value)
        if level + depth + 1 < DEPTH_MAX and (kind := _kind_of(depth, leaves)) and (leaves != [{}]):
            yield f"{outer}.{source}", kind
            for leaf in leaves:
                if type(leaf) is dict:
                    yield from _kinds_in(leaf, f"{outer}.{source}", level + depth + 1)


def _kind_of(depth: int, leaves: list[Any]) -> Kind | None:
    """Returns None for a value without leaves, or with several types of them."""
    types = {Decimal if type(leaf) in NUMBER_CLASSES else type(leaf) for leaf in leaves}
    return (depth, types.pop()) if len(types) == 1 else None


def is_blank(value: Any) -> bool:
    """Returns True for null, an empty list, and an object that has nothing else."""
    return all(map(is_blank, value.values())) if type(value) is dict else value is None or value == []


def _size_of(blank: Any) -> int:
    return 1 + sum(map(_size_of, blank.values())) if type(blank) is dict else 1


def _leaf_for(leaves: list[Any], path: str, level: int) -> Part | Fields | None:
    """Returns what holds all of these values, or None if their types differ."""
    kinds = set(map(type, leaves))
    if kinds == {dict}:
        return Fields(path, level)
    if kinds == {bool}:
        return Part(path, "boolean", pa.bool_())
    if kinds == {str}:
        text = Part(path, "string")
        return text if Column("", "", 0, text).holds(0, leaves) else None
    if kinds and kinds <= NUMBER_CLASSES:
        for arrow_type in _NUMBER_TYPES if kinds == {int} else [pa.float64()]:
            if all(number_for(number, arrow_type) is not None for number in leaves):
                return _number_part(path, arrow_type)
    return None


def _number_part(path: str, arrow_type: pa.DataType) -> Part:
    return Part(path, "integer" if pa.types.is_integer(arrow_type) else "number", arrow_type)
