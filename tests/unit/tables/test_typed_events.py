"""Whatever a typed producer can write, a typed consumer, `scan` and the sink read as the same values.

The registry, the topic and the table are in this process. docs/reference/tables.md says which values may be text.
"""

import base64
import json
import logging
import re
import tempfile
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from logging.handlers import BufferingHandler
from pathlib import Path
from typing import Any

import pyarrow as pa
import pydantic
import pytest
from harness.generated_events import (
    ANYTHING,
    AWARE_TIME,
    FLOAT,
    HUGE,
    INTEGER,
    MIXED_TIME,
    NAIVE_TIME,
    PAIR,
    STRING,
    DataModels,
    Either,
    Messages,
    Record,
    Scalar,
    Shape,
    Wrapped,
    avro_schema,
    branch_of,
    growing_shapes,
    protobuf_fields,
    scalars_of,
    values_of,
)
from harness.memory_source import Source
from harness.raw_records import Record as RawRecord
from harness.registry_api import InlineClient, RegistryApi
from harness.serialization import raw_record
from harness.sink_lake import SinkLake
from hypothesis import Phase, given, settings
from hypothesis import strategies as st
from klamm.client.consume.config import consumer_config
from klamm.client.produce.config import producer_config
from klamm.schemas import Registry
from klamm.tables import scan
from klamm.tables.connection import Connection
from klamm.tables.sources import source_of

pytestmark = pytest.mark.job("tables")

LIBRARIES = ("pydantic", "msgspec", "dataclass")
COMBINATIONS = [
    *(("json", library, has_registry) for library in LIBRARIES for has_registry in (True, False)),
    *(("avro", library, True) for library in LIBRARIES),
    ("protobuf", "protobuf", True),
    ("protobuf", "protobuf", False),
]
type Cell = tuple[str, pa.DataType | None, Any]
"""A column's path, its type, and its value in one row. Within JSON text there are no types."""


@pytest.mark.parametrize("examples", [3, pytest.param(100, marks=pytest.mark.job("long"))])
@pytest.mark.parametrize(("form", "library", "has_registry"), COMBINATIONS)
def test_all_readers_get_what_was_sent(form: str, library: str, has_registry: bool, examples: int) -> None:
    shapes = growing_shapes(form, library)
    if form == "protobuf" and not has_registry:  # nothing would say which message a record is
        shapes = shapes.filter(lambda pair: isinstance(pair[1], Record))
    check_topics(shapes, form, library, has_registry=has_registry, examples=examples)


@pytest.mark.parametrize("form", ["json", "avro", "protobuf"])
def test_a_model_with_every_scalar_gets_a_second_kind_of_event(form: str) -> None:
    paid = Record("Paid", {f"field{number}": scalar for number, scalar in enumerate(scalars_of(form))})
    shapes = st.just((paid, Either(paid, Record("Refund", {"reason": STRING}))))
    check_topics(shapes, form, "pydantic", has_registry=True, examples=2)


def test_strings_and_json_text_do_not_share_a_column() -> None:
    paid = Record("Paid", {"id": STRING, "ids": Wrapped("list", STRING)})
    refund = Record("Refund", {"id": INTEGER, "ids": Wrapped("list", INTEGER)})
    check_topics(st.just((paid, Either(paid, refund))), "json", "pydantic", has_registry=True, examples=4)


@pytest.mark.parametrize("library", ["pydantic", "msgspec"])
def test_lists_of_anything_keep_their_values(library: str) -> None:
    anything = Wrapped("list", ANYTHING)
    paid = Record("Paid", {"notes": anything, "notes_by_day": Wrapped("map", anything)})
    check_topics(st.just((paid, paid)), "json", library, has_registry=True, examples=2)


@pytest.mark.parametrize("has_registry", [True, False])
def test_an_optional_protobuf_field_joins_a_oneof(has_registry: bool) -> None:
    amount = INTEGER._replace(values=st.sampled_from([0, 1]))
    old = Record("Paid", {"amount": Wrapped("optional", amount)})
    new = Record("Paid", {"amount": Either(amount, STRING)})
    check_topics(st.just((old, new)), "protobuf", "protobuf", has_registry=has_registry, examples=4)


@pytest.mark.parametrize(("form", "has_registry"), [("json", True), ("json", False), ("protobuf", True)])
def test_two_kinds_of_events_give_one_field_related_types(form: str, has_registry: bool) -> None:
    large = INTEGER._replace(values=st.sampled_from([2**53 + 1, 1]))
    paid = Record("Paid", {"amount": large, "at": AWARE_TIME})
    refund = Record("Refund", {"amount": FLOAT, "at": NAIVE_TIME if form == "json" else STRING})
    check_topics(st.just((paid, Either(paid, refund))), form, "pydantic", has_registry=has_registry, examples=4)


def check_topics(
    shapes: st.SearchStrategy[tuple[Shape, Shape]], form: str, library: str, *, has_registry: bool, examples: int
) -> None:
    # Shrinking would take longer than a test may run.
    @settings(max_examples=examples, phases=[Phase.generate], report_multiple_bugs=False)
    @given(shapes, st.data())
    def check(old_and_new: tuple[Shape, Shape], data: st.DataObject) -> None:
        with RegistryApi() as api, tempfile.TemporaryDirectory() as folder:
            topic = Topic(form, library, InlineClient(api) if has_registry else None, Path(folder))
            for shape in old_and_new:
                events = data.draw(st.lists(values_of(shape), min_size=1, max_size=3))
                copies = data.draw(st.sampled_from([1, 8]))  # small and large batches of JSON take different paths
                topic.send(shape, events * copies)
                topic.check_consumer()
                topic.check_scan()
                topic.check_sink()

    check()


class InlineRegistry(Registry):
    def __init__(self, client: InlineClient) -> None:
        self._inline_client = client
        super().__init__("http://registry")

    def _client(self, token: str | None) -> InlineClient:
        return self._inline_client


class Topic:
    """The events that were sent, with their records. The readers know the latest model."""

    def __init__(self, form: str, library: str, client: InlineClient | None, folder: Path) -> None:
        self._form = form
        self._library = library
        self._client = client
        self._registry = client and InlineRegistry(client)
        self._folder = folder
        self._sent: list[tuple[Shape, Any]] = []
        self._records: list[bytes] = []
        self._stored_count = 0
        self._sink_warnings: list[str] = []

    def send(self, shape: Shape, events: list[Any]) -> None:
        self._models = Messages(shape) if self._form == "protobuf" else DataModels(shape, self._library)
        arguments = {"value_type": self._models.annotation, "registry": self._registry}
        if self._form == "avro":
            arguments["value_schema"] = json.dumps(avro_schema(shape, set()))
        serializer = producer_config(arguments).serializer
        for event in events:
            _, record, _ = serializer.serialize("t", None, self._models.build(event), None)
            assert record is not None
            self._sent.append((shape, event))
            self._records.append(record)

    @property
    def _schema(self) -> Any:
        return self._models.annotation if self._form == "protobuf" and self._client is None else None

    def check_consumer(self) -> None:
        deserializer = consumer_config({"value_type": self._models.annotation, "registry": self._registry}).deserializer
        for (_, event), record in zip(self._sent, self._records, strict=True):
            assert deserializer.deserialize(raw_record(record)._replace(topic="t")).value == self._models.build(event)

    def check_scan(self) -> None:
        source = Source([(None, record) for record in self._records], poll_size=100)
        with pytest.MonkeyPatch.context() as patch, logged_warnings() as warnings:
            patch.setattr(Connection, "source", lambda _, **options: source)
            patch.setattr(Connection, "registry", lambda _: self._client)
            rows = pa.table(scan("t", schema=self._schema, on_error="keep", progress=False))
        self._check_rows(rows, warnings, is_table=False)

    def check_sink(self) -> None:
        lake = SinkLake(self._folder, registry=self._client, schema=self._schema)
        with logged_warnings() as warnings:
            lake.commit(*map(RawRecord, self._records[self._stored_count :]))
        self._stored_count = len(self._records)
        self._sink_warnings += warnings
        rows = lake.table().scan().to_arrow().sort_by("_offset")
        self._check_rows(rows, self._sink_warnings, is_table=True)

    def _check_rows(self, rows: pa.Table, warnings: list[str], *, is_table: bool) -> None:
        """Checks that each row has its event or names a field that it may refuse, and that no field moves silently."""
        columns = pa.struct([column for column in rows.schema if not column.name.startswith("_")])
        shapes = [shape for shape, _ in self._sent]
        has_schema = bool(self._client or self._schema)
        comparison = Comparison(self._form, self._library, shapes, has_schema=has_schema, is_table=is_table)
        for (shape, event), row in zip(self._sent, rows.to_pylist(), strict=True):
            if not has_schema and "has another type than its column" in (row["_error"] or ""):
                assert any(names_place(row["_error"], path) for path in mixed_paths(shapes)), row["_error"]
                continue
            if row["_error"]:
                paths = refusable_paths(shapes, is_table=is_table)
                assert any(f"{path} " in row["_error"] for path in paths), row["_error"]
                continue
            cells: list[Cell] = [("", columns, row)]
            if row.get("_extra"):
                assert any("_extra" in warning for warning in warnings)
                cells.append(("_extra", None, json.loads(row["_extra"])))
            comparison.check(cells, shape, event, "")
        for (_, path), column_paths in comparison.columns.items():
            steps = path.replace("[]", "").split(".")[1:]
            is_named = any(f"{step}'" in warning for step in steps for warning in warnings)
            assert len(column_paths) <= 1 or is_named, f"{path} is in {column_paths}, and nothing warns"


@contextmanager
def logged_warnings() -> Iterator[list[str]]:
    """Yields a list that has the warnings of the block when it ends."""
    messages: list[str] = []
    handler = BufferingHandler(capacity=1000)
    logger = logging.getLogger("klamm.tables")
    logger.addHandler(handler)
    try:
        yield messages
    finally:
        logger.removeHandler(handler)
    messages += [record.getMessage() for record in handler.buffer if record.levelno >= logging.WARNING]


def places(shape: Shape, path: str = "") -> Iterator[tuple[str, Shape]]:
    """Yields the path of each place in a shape, such as ".one[]", with each type other than None that it can have."""
    match shape:
        case Either(first, second):
            yield from places(first, path)
            yield from places(second, path)
        case Wrapped("optional", inner):
            yield from places(inner, path)
        case Wrapped(_, inner):
            yield path, shape
            yield from places(inner, f"{path}[]")
        case Record(_, fields):
            yield path, shape
            for name, inner in fields.items():
                yield from places(inner, f"{path}.{name}")
        case _:
            yield path, shape


def refusable_paths(shapes: list[Shape], *, is_table: bool) -> list[str]:
    """Returns the places that can have a value which their column cannot hold."""
    by_path = defaultdict(set)
    for path, shape in (place for whole in shapes for place in places(whole)):
        by_path[path].add(shape[0])
    conflicts = [[HUGE], [INTEGER, FLOAT]]
    if is_table:
        conflicts += [[MIXED_TIME], [AWARE_TIME, NAIVE_TIME]]
    return [
        path
        for path, names in by_path.items()
        if any(all(scalar.name in names for scalar in scalars) for scalars in conflicts)
    ]


def mixed_paths(shapes: list[Shape]) -> list[str]:
    """Returns the places with values of several types. Without a schema, those of the rarer types are bad records."""
    by_path = defaultdict(set)
    for path, shape in (place for whole in shapes for place in places(whole)):
        by_path[path].add("record" if isinstance(shape, Record) else shape[0])
    return [path for path, names in by_path.items() if len(names) > 1 or names & {PAIR.name, ANYTHING.name}]


def names_place(error: str, path: str) -> bool:
    """Returns True if an error names a value in this place, as `$.one.0.b` does for ".one[][]", or its list or map."""
    steps = map(re.escape, path.rstrip("[]").split("[]"))
    return re.search(r"\$" + r"\.\w+".join(steps) + "[. ]", error) is not None


class Comparison:
    """Compares rows with events, and notes in which columns it has found each field."""

    def __init__(self, form: str, library: str, shapes: list[Shape], *, has_schema: bool, is_table: bool) -> None:
        self._is_table = is_table
        self._form = form
        self._library = library
        self._has_schema = has_schema
        self.columns: dict[tuple[str, str], set[str]] = defaultdict(set)
        """By the name of a record, and the path of one of its scalars."""
        self._are_plain: dict[str, bool] = {}
        kinds = defaultdict(set)
        for path, shape in (place for whole in shapes for place in places(whole)):
            kinds[path].add("record" if isinstance(shape, Record) else shape[0])
        untyped = {PAIR.name, ANYTHING.name}
        has_json_schema = form == "json" and has_schema
        self._text_paths = {
            path for path in kinds if has_json_schema and (len(kinds[path]) > 1 or kinds[path] & untyped)
        }
        if has_json_schema and library != "pydantic":  # msgspec describes list[Any] as an array without `items`
            self._text_paths |= {path for path in kinds if kinds.get(f"{path}[]") == {ANYTHING.name}}
        for path in sorted(kinds, key=len, reverse=True):  # a map of JSON text is JSON text as a whole
            if "map" in kinds[path] and f"{path}[]" in self._text_paths:
                self._text_paths.add(path)

    def check(self, cells: list[Cell], shape: Shape, value: Any, path: str, record: str = "") -> None:
        """Checks that the cells of a field have its value."""
        if self._is_table and any(map(may_be_null, cells)):
            cells = [cell for cell in cells if not may_be_null(cell)]
            if not cells and value in ([], {}):
                return
        if value is None:
            assert not cells, f"{path} should be null"
            return
        if not cells:
            assert not self._has_schema and is_blank(value), f"{path} is null"
            return
        column, kind, cell = cells[0]
        if type(value) is str and kind is not None and isinstance(cell, str):
            is_plain = self._are_plain.setdefault(column, cell == value)
            assert is_plain == (cell == value), f"{column} has strings with and without quotation marks"
        if path in self._text_paths and kind is not None and isinstance(cell, str):
            try:
                self.check([(column, None, json.loads(cell))], shape, value, path, record)
                return
            except AssertionError, ValueError:
                pass  # strings of several formats, such as a UUID or a date, are plain strings
        match shape:
            case Either():
                branch = branch_of(shape, value)
                if self._form == "avro" and isinstance(branch, Scalar):
                    cells = fields_in(cells)[branch.avro]
                self.check(cells, branch, value, path, record)
            case Wrapped("optional", inner):
                self.check(cells, inner, value, path, record)
            case Wrapped(how, inner):
                expected = value if how == "map" else {str(index): item for index, item in enumerate(value)}
                self._check_fields(cells, {key: (inner, item) for key, item in expected.items()}, path, record, "[]")
            case Record():
                self._check_record(cells, shape, value, path)
            case Scalar() if shape in (PAIR, ANYTHING):
                assert plain(cells) == json.loads(json.dumps(value)), path
            case Scalar():
                for column, kind, cell in cells:
                    assert self._scalar(cell, shape) == value, path
                    assert isinstance(cell, bool) == isinstance(value, bool), path
                    if kind is not None and self._has_schema:
                        self.columns[record, path].add(column)

    def _check_record(self, cells: list[Cell], shape: Record, event: Any, path: str) -> None:
        if self._form == "protobuf":
            expected = protobuf_fields(shape, event)
        else:
            expected = {name: (shape.fields[name], value) for name, value in event.fields.items()}
            expected["kind"] = (STRING, event.name)
        branch = fields_in(cells)[shape.name]  # of an Avro union
        self._check_fields(branch or cells, expected, path, shape.name, None)

    def _check_fields(
        self, cells: list[Cell], expected: dict[str, tuple[Shape, Any]], path: str, record: str, step: str | None
    ) -> None:
        found = fields_in(cells)
        for name in found.keys() - expected.keys():
            self.check(found[name], STRING, None, f"{path}.{name}")
        for name, (shape, value) in expected.items():
            self.check(found.get(name, []), shape, value, path + (step or f".{name}"), record)

    def _scalar(self, cell: Any, shape: Scalar) -> Any:
        """Returns the value of a cell. Only JSON has texts for times, and Avro and JSON have them for a few others."""
        if shape is FLOAT and not isinstance(cell, str):  # a column of integers has the digits that JSON had
            return float(cell)
        if not isinstance(cell, str) or shape.annotation is str:
            return cell
        assert self._form == "json" or shape.name in ("UUID", "enum")
        if shape.annotation is bytes:
            return cell.encode() if self._library == "pydantic" else base64.b64decode(cell)
        assert shape.annotation is not int
        return pydantic.TypeAdapter(shape.annotation).validate_strings(cell)


def fields_in(cells: list[Cell]) -> dict[str, list[Cell]]:
    """Returns the cells that are not null within structs, maps and lists, by the field's name, the key or the index."""
    found = defaultdict(list)
    for column, kind, cell in cells:
        inner: list[tuple[Any, Cell]]
        if kind is None:
            assert isinstance(cell, dict | list), f"{column} has no fields"
            pairs = cell.items() if isinstance(cell, dict) else enumerate(cell)
            inner = [(key, (column, None, value)) for key, value in pairs]
        elif pa.types.is_struct(kind):
            inner = [(source_of(field), (f"{column}.{field.name}", field.type, cell[field.name])) for field in kind]
        elif pa.types.is_map(kind):
            inner = [(key, (column, kind.item_type, value)) for key, value in cell]
        else:
            assert pa.types.is_nested(kind), f"{column} has no fields"
            inner = [(index, (column, kind.value_type, value)) for index, value in enumerate(cell)]
        for key, inner_cell in inner:
            if inner_cell[2] is not None:
                found[str(key)].append(inner_cell)
    return found


def may_be_null(cell: Cell) -> bool:
    """Returns True for an empty list or map of structs, which is how the sink stores a null one."""
    _, kind, value = cell
    if kind is None or value != []:
        return False
    return bool(pa.types.is_struct(kind.item_type if pa.types.is_map(kind) else kind.value_type))


def plain(cells: list[Cell]) -> Any:
    """Returns the JSON value that these cells of one field have."""
    cell = cells[0][2]
    if not isinstance(cell, dict | list):
        return cell
    members = {key: plain(inner) for key, inner in fields_in(cells).items()}
    return members if isinstance(cell, dict) else list(members.values())


def is_blank(value: Any) -> bool:
    """Returns True for the values that count as missing in plain JSON."""
    return all(map(is_blank, value.values())) if isinstance(value, dict) else value is None or value == []
