"""Generates plain JSON, and puts the rows that it has become together again."""

import json
from typing import Any

import pyarrow as pa
from hypothesis import strategies as st
from klamm.tables.sources import source_of

_NAMES = st.sampled_from(["a", "A", "b", "a_string", "a_double", "b.c", "b_c", "", "_extra", "é", "\0"])
_SCALARS = st.one_of(
    st.none(),
    st.booleans(),
    st.sampled_from([0, 1, -7, 2**31, 2**53 + 1, 2**63, 10**40 + 1, 0.5, 3.0, -1e300]),
    st.sampled_from(["", "late", '"late"', "1", "null", "ü\n", "\ud800"]),
)
_VALUES = st.recursive(
    _SCALARS, lambda inner: st.lists(inner, max_size=3) | st.dictionaries(_NAMES, inner, max_size=3), max_leaves=6
)
RECORDS = st.dictionaries(_NAMES, _VALUES, max_size=4)


def without_blanks(value: Any) -> Any:
    """Returns a value in which null, [] and {} are None, and objects lack such members."""
    if isinstance(value, dict):
        members = {name: without_blanks(member) for name, member in value.items()}
        return {name: member for name, member in members.items() if member is not None} or None
    if isinstance(value, list):
        return [without_blanks(item) for item in value] or None
    return value


def record_of(row: dict[str, Any], columns: list[pa.Field]) -> Any:
    """Returns the record that a row has in these columns, without blanks."""
    record = _members(row, [column for column in columns if column.name != "_extra"])
    if row.get("_extra"):
        _merge(record, json.loads(row["_extra"]))
    return without_blanks(record)


def _members(row: dict[str, Any], columns: list[pa.Field]) -> dict[str, Any]:
    members: dict[str, Any] = {}
    for column in columns:
        value = _value(row[column.name], column.type)
        source = source_of(column)
        if without_blanks(members.get(source)) is None and value is not None:
            members[source] = members.get(source) if value == [] and source in members else value
        elif without_blanks(value) is not None:
            assert value == members[source], "two columns of a field disagree"
    return members


def _value(value: Any, kind: pa.DataType) -> Any:
    if isinstance(value, list):
        return [_value(item, kind.value_type) for item in value]
    return _members(value, list(kind)) if isinstance(value, dict) else value


def _merge(target: Any, extra: dict[str, Any]) -> None:
    for name, value in extra.items():
        step = int(name) if isinstance(target, list) else name
        inner = target[step] if isinstance(target, list) else target.get(step)
        if isinstance(value, dict) and (isinstance(inner, dict) or inner):
            _merge(inner, value)
        else:
            assert without_blanks(inner) is None, "a value is both in a column and in _extra"
            target[step] = value


def same_json(first: Any, second: Any) -> bool:
    """Compares as JSON does: 1 equals 1.0, but not true."""
    if isinstance(first, dict) and isinstance(second, dict):
        return first.keys() == second.keys() and all(same_json(first[name], second[name]) for name in first)
    if isinstance(first, list) and isinstance(second, list):
        return len(first) == len(second) and all(map(same_json, first, second, strict=True))
    return bool(first == second and isinstance(first, bool) == isinstance(second, bool))
