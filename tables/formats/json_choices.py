"""The types of columns that a JSON Schema leaves open.

A `number` may be a decimal with more digits than a double has, and only the user can say so. A `date-time` should have
a zone, but pydantic also gives that format to times that have none, and only the records show which they are.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import replace
from typing import Final, NamedTuple, Protocol

import pyarrow as pa
import pyarrow.compute as pc

from ...schemas.schema import InvalidRecordError
from ..sources import source_of
from . import BadRecordsError
from .casts import LISTS, family
from .json_reader import JsonReader
from .json_types import Part
from .json_values import NUMBERS

type Route = tuple[str, ...]
"""The names that lead to a field, with "item" for the values in a list or a map."""
type Choices = dict[Route, pa.DataType]
"""The types that some fields get instead of those of their schema."""

_ZONED: Final = pa.timestamp("us", "UTC")
_LOCAL: Final = pa.timestamp("us")
_TIME_TYPES: Final = {"timestamp": _ZONED, "local timestamp": _LOCAL, "string": pa.string()}
"""By their family. If a table has several columns for a field, the first of these is chosen."""
_DAY_AND_TIME: Final = r"\d{4}-\d\d-\d\d[Tt ]\d\d:\d\d[\d:.]*"
_PATTERNS: Final = {_LOCAL: rf"\A{_DAY_AND_TIME}\z", _ZONED: rf"\A{_DAY_AND_TIME}[-+Zz]"}


class SchemaReader(Protocol):
    """The reader of a JSON Schema."""

    declared_root: Part

    def with_choices(self, choices: Choices, outer: Route) -> JsonReader:
        """Returns a reader with the chosen types. `outer` is the route to the whole record."""


class Sample(NamedTuple):
    """Some records of one JSON Schema."""

    reader: SchemaReader
    route: Route
    """The route to a whole record among the columns."""
    data: pa.BinaryArray


def with_choices(part: Part, choices: Choices, route: Route) -> Part:
    """Returns the part with the chosen types, wherever its schema allows them."""
    if part.children:
        children = {name: with_choices(child, choices, (*route, name)) for name, child in part.children.items()}
        container = replace(part)
        container.set_children(part.kind, children)
        return container
    chosen = choices.get(route)
    if chosen is None:
        return part
    if pa.types.is_decimal(chosen):
        may_be_decimal = part.kind in NUMBERS or (part.kind == "string" and part.type == pa.string())
        return replace(part, kind="number", type=chosen, other_form=None) if may_be_decimal else part
    return replace(part, type=chosen) if part.type == _ZONED else part


def decimals_in(columns: pa.StructType) -> Choices:
    """Returns the decimals among columns at any depth."""
    return {route: kind for route, kind in leaf_types(columns, ()) if pa.types.is_decimal(kind)}


def times_in(columns: pa.StructType) -> Choices:
    """Returns the type for a `date-time` in each of the columns, at any depth, that can hold one."""
    families = {(route, family(kind)) for route, kind in leaf_types(columns, ())}
    choices: Choices = {}
    for name, time_type in _TIME_TYPES.items():
        for route, leaf_family in families:
            if leaf_family == name:
                choices.setdefault(route, time_type)
    return choices


def leaf_types(arrow_type: pa.DataType, route: Route) -> Iterator[tuple[Route, pa.DataType]]:
    """Yields the route and the type of each field that has no fields or items of its own."""
    if pa.types.is_struct(arrow_type):
        for column in arrow_type:
            yield from leaf_types(column.type, (*route, source_of(column)))
    elif pa.types.is_map(arrow_type):
        yield from leaf_types(arrow_type.item_type, (*route, "item"))
    elif isinstance(arrow_type, LISTS):
        yield from leaf_types(arrow_type.value_type, (*route, "item"))
    else:
        yield route, arrow_type


def choose_times(samples: Iterable[Sample], table: pa.StructType, given: Choices) -> Choices:
    """Returns a type for each `date-time` that the records or the table's columns decide.

    No timestamp holds times both with and without a zone. Such a field is a string, unless the table has a type for
    it, because one stray record must not move the values of all others.
    """
    choices = times_in(table)
    types_by_route: dict[Route, set[pa.DataType]] = defaultdict(set)
    samples = [sample for sample in samples if list(_time_routes(sample.reader.declared_root, ()))]
    has_local_times = any(pc.match_substring_regex(sample.data, f'"{_DAY_AND_TIME}"').true_count for sample in samples)
    if has_local_times or _LOCAL in choices.values():  # the usual records need no second look
        for sample in samples:
            for route, time_type in _times_of(sample, given):
                types_by_route[route].add(time_type)
    for route, types in types_by_route.items():
        if len(types) == 1 and choices.get(route) != pa.string():
            choices[route] = types.pop()
        else:
            choices.setdefault(route, pa.string())
    return choices


def _time_routes(part: Part, route: Route) -> Iterator[Route]:
    if part.type == _ZONED:
        yield route
    for name, child in part.children.items():
        yield from _time_routes(child, (*route, name))


def _times_of(sample: Sample, given: Choices) -> Iterator[tuple[Route, pa.DataType]]:
    """Yields the route of each `date-time` with each type that some of its values have."""
    routes = list(_time_routes(sample.reader.declared_root, sample.route))
    reader = sample.reader.with_choices(given | dict.fromkeys(routes, pa.string()), sample.route)
    with suppress(InvalidRecordError):
        try:
            values = reader.decode(sample.data)
        except BadRecordsError as error:
            is_bad = pc.is_in(pa.arange(0, len(sample.data)), pa.array(error.problems.keys(), pa.int64()))
            values = reader.decode(sample.data.filter(pc.invert(is_bad)))
        for route in routes:
            texts = _values_at(values, route[len(sample.route) :])
            for time_type, pattern in _PATTERNS.items():
                if pc.match_substring_regex(texts, pattern).true_count:
                    yield route, time_type


def _values_at(values: pa.Array, route: Route) -> pa.Array:
    for name in route:
        if pa.types.is_struct(values.type):
            values = values.field(name)
        else:
            values = values.items if pa.types.is_map(values.type) else values.values
    return values
