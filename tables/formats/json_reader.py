"""Reads many JSON records at once.

pyarrow's reader is fast, but refuses some valid records and rounds large integers. So it only gets the first try. If it
refuses a batch, a regular expression picks the usual records for it, and Python's parser decides about the others.
"""

import json
import re
from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import Collection, Sequence
from contextlib import suppress
from typing import Any, Final

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.json

from ...schemas.schema import InvalidRecordError
from . import BadRecordsError
from .binary import MULTIBYTE_CHARACTER, content_and_offsets
from .json_types import Part
from .json_values import finished, is_read_fast, parse, read_type

_FAST_RECORDS_MIN: Final = 8
_SEARCHED_RECORDS_MAX: Final = 128
"""A call of pyarrow's reader takes time for all of its input, even if it stops at the first record."""
_REFUSED_ROW: Final = re.compile(r" in row (\d+)\Z")
"""How pyarrow's error for a repeated name ends. Only speed depends on it, since Python's parser decides."""

# These patterns match bytes. They leave out valid values that pyarrow's reader might refuse or round.
_SPACE: Final = r"[ \t\r\n]*"
_CHARACTERS: Final = (
    r"[\x20\x21\x23-\x5b\x5d-\x7f]",
    MULTIBYTE_CHARACTER,
    r'\\["\\/bfnrt]',
    r"\\u(?i:[0-9a-ce-f][0-9a-f]{3}|d[0-7][0-9a-f]{2}|d[89ab][0-9a-f]{2}\\ud[c-f][0-9a-f]{2})",
)
_STRING: Final = f'"(?:{"|".join(_CHARACTERS)})*"'
_INT32: Final = r"-?(?:0|[1-9]\d{0,8})"
_INT64: Final = r"-?(?:0|[1-9]\d{0,17}|[1-8]\d{18})"
_DOUBLE: Final = r"-?(?:0|[1-9]\d{0,14})(?:\.\d+)?(?:[eE]-\d\d?)?|-?\d(?:\.\d+)?[eE]\+?(?:\d|1[0-4])"

# Between two separators there is one name, scalar or empty container, with the brackets that open or close around it.
_TOKEN: Final = rf"{_STRING}|[-+.\w]+|\[{_SPACE}\]|\{{{_SPACE}\}}"
_BRACKETED_TOKEN: Final = rf"[\[{{\s]*(?:{_TOKEN})[\]}}\s]*"
_VALID_COMMAS: Final = rf"\A{_BRACKETED_TOKEN}(?:[,:]{_BRACKETED_TOKEN})*\z"


class JsonReader(ABC):
    """The `decode` of all formats that are JSON.

    :param root: what pyarrow's reader gets to read
    """

    type: pa.DataType

    def __init__(self, root: Part) -> None:
        self._root = root
        self._selected: Collection[str] | None = None

    def select(self, names: Collection[str]) -> None:
        """From now on, the other members of a record are null, and cannot make it bad."""
        if self._root.kind == "object":
            self._selected = names

    def decode(self, data: pa.BinaryArray) -> pa.Array:
        """Returns one value of `type` for each record.

        :raises InvalidRecordError: at least one record is not JSON, does not fit, or would change
        """
        try:
            values = self._read_fast(data)
            return self._read_both_ways(data) if values is None else values
        except pa.ArrowInvalid:
            raise InvalidRecordError(f"{self._root.path} has a value that its column cannot hold") from None

    @abstractmethod
    def _from_fast(self, values: pa.Array) -> pa.Array:
        """Turns an array of the root's type into one of `type`."""

    @abstractmethod
    def _row(self, value: Any) -> Any:
        """Converts a parsed record for `_from_rows`.

        :raises InvalidRecordError: it does not fit
        """

    @abstractmethod
    def _from_rows(self, rows: list[Any]) -> pa.Array:
        """Returns an array of `type`."""

    def _read_fast(self, data: pa.BinaryArray) -> pa.Array | None:
        """Reads the records with pyarrow's reader. Returns None if it refuses them."""
        if len(data) < _FAST_RECORDS_MIN or self._root.kind != "object":
            return None
        with suppress(pa.ArrowException, InvalidRecordError):
            texts = pc.ascii_trim(data.cast(pa.string()), " \t\r\n")
            # No JSON value contains "}\n{". So each record is at least one row, and the count shows that it is one.
            if pc.all(pc.and_(pc.starts_with(texts, "{"), pc.ends_with(texts, "}"))).as_py():
                lines, offsets = _as_lines(texts.cast(pa.binary()))
                table = _read_lines(lines[: offsets[-1]], self._parse_options())
                if table.num_rows == len(data):
                    return self._from_fast(finished(self._selected_in(table), self._root, is_fast=True))
        return None

    def _parse_options(self) -> pyarrow.json.ParseOptions:
        fields = list(read_type(self._root, is_fast=True))
        if self._selected is not None:
            selected = [field for field in fields if field.name in self._selected]
            inner_parts = [part for field in selected for part in self._root.children[field.name].walk()]
            # The reader can ignore unknown members only at all levels at once.
            if selected and not any(pa.types.is_struct(part.type) for part in inner_parts):
                return pyarrow.json.ParseOptions(pa.schema(selected), unexpected_field_behavior="ignore")
        return pyarrow.json.ParseOptions(pa.schema(fields), unexpected_field_behavior="error")

    def _selected_in(self, table: pa.Table) -> pa.StructArray:
        """Returns all fields of the root, with nulls in those that are not selected."""
        columns = {
            name: _as_array(table[name]) if self._selected is None or name in self._selected else pa.nulls(len(table))
            for name in self._root.children
        }
        return pa.StructArray.from_arrays(list(columns.values()), list(columns))

    def _read_both_ways(self, data: pa.BinaryArray) -> pa.Array:
        all_rows = pa.arange(0, len(data))
        if len(data) < _FAST_RECORDS_MIN:
            return self._read_exactly(data, all_rows)
        has_valid_commas = pc.match_substring_regex(data, _VALID_COMMAS)
        is_usual = pc.and_(are_usual(data, self._root), has_valid_commas)
        unusual_rows = all_rows.filter(pc.invert(is_usual))
        unusual_values = self._read_exactly(data, unusual_rows)

        usual_rows = all_rows.filter(is_usual)
        usual_records = data.filter(is_usual)
        usual_values = self._read_fast(usual_records)
        if usual_values is None:
            refused_rows = usual_rows.take(self._find_refused(usual_records))
            self._read_exactly(data, refused_rows)  # raises if some are bad, before all others are read slowly
            usual_values = self._read_exactly(data, usual_rows)
        order = pc.inverse_permutation(pa.concat_arrays([unusual_rows, usual_rows]))
        return pa.concat_arrays([unusual_values, usual_values]).take(order)

    def _find_refused(self, usual_records: pa.BinaryArray) -> pa.Array:
        """Returns the indexes of the records at which pyarrow's reader stops, such as those with a repeated name."""
        if len(usual_records) < _FAST_RECORDS_MIN:
            return pa.array([], pa.int64())
        lines, offsets = _as_lines(usual_records)
        options = self._parse_options()
        indexes = []
        start = 0
        while start < len(usual_records):
            end = min(start + _SEARCHED_RECORDS_MAX, len(usual_records))
            row = _first_refused_row(lines[offsets[start] : offsets[end]], options)
            if row is None:
                start = end
            else:
                indexes.append(start + row)
                start += row + 1
        return pa.array(indexes, pa.int64())

    def _read_exactly(self, data: pa.BinaryArray, row_numbers: pa.Array) -> pa.Array:
        """Reads some of the records with Python's parser."""
        rows = []
        problems = {}
        for row_number, record in zip(row_numbers.to_pylist(), data.take(row_numbers).to_pylist(), strict=True):
            try:
                value = parse(record, self._root.path)
                if self._selected is not None and isinstance(value, dict):
                    value = {name: member for name, member in value.items() if name in self._selected}
                rows.append(self._row(value))
            except InvalidRecordError as error:
                problems[row_number] = str(error)
            except RecursionError:
                problems[row_number] = f"{self._root.path} has too many levels"
        if problems:
            raise BadRecordsError(problems)
        return self._from_rows(rows)


def _as_lines(records: pa.BinaryArray) -> tuple[pa.Buffer, Sequence[int]]:
    """Returns the joined records and their offsets. The last gets a newline too, or it would be read separately."""
    return content_and_offsets(pc.binary_join_element_wise(records, b"\n", b""))


def _read_lines(lines: pa.Buffer, options: pyarrow.json.ParseOptions) -> pa.Table:
    as_one_block = pyarrow.json.ReadOptions(use_threads=False, block_size=len(lines) + 1)
    return pyarrow.json.read_json(pa.BufferReader(lines), as_one_block, options)


def _as_array(column: pa.ChunkedArray) -> pa.Array:
    """Joins the chunks. Arrow would also copy a single one."""
    return column.chunk(0) if column.num_chunks == 1 else column.combine_chunks()


def _first_refused_row(lines: pa.Buffer, options: pyarrow.json.ParseOptions) -> int | None:
    """Returns the row at which pyarrow's reader stops, or None if it names none."""
    try:
        _read_lines(lines, options)
    except pa.ArrowException as error:
        if ending := _REFUSED_ROW.search(str(error)):
            return int(ending[1])
    return None


def are_usual(data: pa.BinaryArray, root: Part) -> pa.BooleanArray:
    """Returns true for each record that is an object whose members all fit, in a form that pyarrow's reader takes.

    It does not notice a wrong comma, or a name that occurs twice.
    """
    if root.kind == "object":
        with suppress(pa.ArrowInvalid):  # the pattern for thousands of fields is too large
            return pc.match_substring_regex(data, rf"\A{_SPACE}{_pattern(root)}{_SPACE}\z")
    return pa.repeat(False, len(data))


def _pattern(part: Part) -> str:
    """Returns the pattern for the values of a part, without null."""
    if not is_read_fast(part) or pa.types.is_null(part.type):
        return "null"
    if pa.types.is_struct(part.type):
        return rf"\{{{_repeated(_member_patterns(part))}\}}"
    if pa.types.is_list(part.type):
        return rf"\[{_repeated([_or_null(item) for item in part.children.values()])}\]"
    if part.kind == "integer":
        return _INT64 if part.type.bit_width == 64 else _INT32
    return {"string": _STRING, "number": _DOUBLE, "boolean": "true|false"}[part.kind]


def _member_patterns(part: Part) -> list[str]:
    """Returns one pattern for all members with the same kind of values.

    Arrow compiles the pattern in each call, which takes time with the square of the number of these alternatives.
    """
    names_by_value: dict[str, list[str]] = defaultdict(list)
    for name, child in part.children.items():
        names_by_value[_or_null(child)] += _name_patterns(name)
    # RE2 merges the common prefixes of neighbors, so the names are sorted.
    return [f"(?:{'|'.join(sorted(names))}){_SPACE}:{_SPACE}{value}" for value, names in names_by_value.items()]


def _or_null(part: Part) -> str:
    return f"(?:null|{_pattern(part)})"


def _repeated(alternatives: list[str]) -> str:
    """Returns the pattern for what is between two brackets. With exact commas, each level would double its size."""
    if not alternatives:
        return _SPACE
    return f"{_SPACE}(?:(?:{'|'.join(alternatives)}){_SPACE}(?:,{_SPACE})?)*"


def _name_patterns(name: str) -> list[str]:
    """Returns the patterns for a quoted name, with and without escapes for the characters that ASCII lacks."""
    spellings = {json.dumps(name), json.dumps(name, ensure_ascii=False)}
    return [r"\x" + spelling.encode().hex(" ").replace(" ", r"\x") for spelling in spellings]
