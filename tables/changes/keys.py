"""Gives each key an id: bytes that are equal for equal keys, whatever their schema's id and the width of their types.

Tables store these ids, so their form must not change.
"""

import base64
from contextlib import suppress
from datetime import datetime
from decimal import Decimal
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from ..contents import Contents
from ..formats.casts import family, lists_of, require
from ..formats.json_values import dump, number_for, parse
from ..versions import Column


def key_ids(contents: Contents, keys: pa.StructArray | None, undecoded: pa.BinaryArray) -> pa.BinaryArray:
    """Returns the id of each key, or null for a record without one. A key that was not decoded is its own id."""
    return undecoded if keys is None else pc.coalesce(_ids(keys, contents.union), undecoded)


def id_in_header(contents: Contents, header: bytes) -> bytes | None:
    """Returns the id of the key that Debezium has put into a header as JSON, or None if it is not understood."""
    not_understood = (ValueError, TypeError, LookupError, ArithmeticError, RecursionError, pa.ArrowException)
    with suppress(*not_understood):
        key = parse(header)
        if isinstance(key, dict) and key.keys() == {"schema", "payload"}:
            key = key["payload"]
        if not contents.type.num_fields:
            return dump(key).encode()
        for field in contents.type:
            with suppress(*not_understood):
                keys = pa.array([{field.name: _as_value_of(field.type, key)}], contents.type)
                return bytes(_ids(keys, contents.union)[0].as_py())
    return None


def _as_value_of(arrow_type: pa.DataType, value: Any) -> Any:
    """Converts parsed JSON to what pyarrow takes for a type.

    :raises ValueError: it does not fit
    """
    if isinstance(value, dict) and pa.types.is_struct(arrow_type):
        return {name: _as_value_of(arrow_type.field(name).type, member) for name, member in value.items()}
    if isinstance(value, str) and pa.types.is_binary(arrow_type):
        return base64.b64decode(value, validate=True)
    if isinstance(value, str) and pa.types.is_timestamp(arrow_type):
        return datetime.fromisoformat(value)
    if isinstance(value, Decimal):
        value = number_for(value, arrow_type) if family(arrow_type) == "number" else None
        require(value is not None, "a number does not fit")
    require(not isinstance(value, dict | list), "a database has no such key")
    return value


def _ids(values: pa.Array, column: Column) -> pa.BinaryArray:
    if pa.types.is_struct(values.type):
        # A field that is null, or that a version lacks, is left out.
        fields = sorted(zip(column.children, values.flatten(), strict=True), key=lambda pair: pair[0].first_name)
        members = [_join(child.first_name.encode(), _framed(_ids(array, child))) for child, array in fields]
        empty = pc.if_else(values.is_valid(), b"", None)
        return _join(empty, *(member.fill_null(b"") for member in members))
    if pa.types.is_nested(values.type):
        lists = lists_of(values, "the key", is_map=pa.types.is_map(values.type))
        arrays = lists.values.flatten() if pa.types.is_map(values.type) else [lists.values]
        pairs = zip(column.children, arrays, strict=True)
        items = _join(*(_framed(_ids(array, child)).fill_null(b"-") for child, array in pairs))
        return pc.binary_join(pa.ListArray.from_arrays(lists.offsets, items, mask=lists.is_null()), b"")
    return _scalar_ids(values)


def _scalar_ids(values: pa.Array) -> pa.BinaryArray:
    if family(values.type) in ("binary", "string"):
        return values.cast(pa.binary())
    texts = values.cast(pa.string())
    if pa.types.is_decimal(values.type):
        texts = pa.array([None if number is None else f"{number:f}" for number in values.to_pylist()], pa.string())
    if pa.types.is_decimal(values.type) or pa.types.is_temporal(values.type):  # their types choose the number of digits
        texts = pc.replace_substring_regex(texts, r"\.0*(Z?)$|(\.\d*[1-9])0*(Z?)$", r"\1\2\3")
    return texts.cast(pa.binary())


def _framed(ids: pa.BinaryArray) -> pa.BinaryArray:
    """Puts the length in front, so that ids can be joined."""
    return _join(b":", pc.binary_length(ids).cast(pa.string()).cast(pa.binary()), b":", ids)


def _join(*pieces: Any) -> pa.BinaryArray:
    return pc.binary_join_element_wise(*pieces, b"")
