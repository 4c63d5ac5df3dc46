"""Casts a frame's columns to the types of a schema, and refuses any cast that would change a value."""

from __future__ import annotations

import re

import pyarrow as pa
import pyarrow.compute as pc

from ...schemas.schema import InvalidRecordError


def unpacked(values: pa.Array, wanted: pa.DataType) -> pa.Array:
    """The same values without a dictionary or an extension type. An array of the type null gets the wanted type."""
    if isinstance(values, pa.ExtensionArray):
        is_uuid = values.type == pa.uuid() and wanted == pa.string()
        return pa.array([each and str(each) for each in values.to_pylist()], wanted) if is_uuid else values.storage
    if pa.types.is_dictionary(values.type):
        is_view = pa.types.is_string_view(values.type.value_type)
        values = (values.dictionary.cast(pa.large_string()) if is_view else values.dictionary).take(values.indices)
    return pa.nulls(len(values), wanted) if values.null_count == len(values) else values


def family(kind: pa.DataType) -> str:
    """Types of one family have the same sort of values. Arrow's casts also parse text, and make times of numbers."""
    name = re.sub(r"^large_|^fixed_size_|_view$|\d*([\[(].*)?$", "", str(kind))
    if name in ("int", "uint", "halffloat", "float", "double", "decimal"):
        return "number"
    if pa.types.is_interval(kind):
        return "duration"
    return "local timestamp" if name == "timestamp" and not kind.tz else name


def cast(values: pa.Array, kind: pa.DataType, path: str) -> pa.Array:
    """For scalars. :raises InvalidRecordError: a value would change. The message names the column by `path`."""
    if values.type == kind:
        return values
    if pa.types.is_interval(values.type) and pa.types.is_duration(kind):  # DuckDB has no other type for durations
        spans = values.to_pylist()
        is_exact = not any(each and (each.months or each.nanoseconds % 1000) for each in spans)
        require(is_exact, f"{path} has an interval with months or nanoseconds")
        micros = [each and each.days * 86_400_000_000 + each.nanoseconds // 1000 for each in spans]
        values = cast(pa.array(micros, pa.decimal128(38)), pa.int64(), path).view(pa.duration("us"))
    is_decimal_text = pa.types.is_decimal(values.type) and kind == pa.string()
    require(is_decimal_text or family(values.type) == family(kind), f"{path} must be {kind}, not {values.type}")
    try:
        result = values.cast(kind)
        if pa.types.is_floating(kind) or pa.types.is_floating(values.type):  # here, Arrow's safe cast still rounds
            values = values.cast(pa.float32()) if pa.types.is_float16(values.type) else values
            is_rounded = pc.and_(pc.not_equal(result.cast(values.type), values), pc.equal(values, values))  # not NaN
            require(not is_rounded.true_count, path)
    except (pa.ArrowException, InvalidRecordError):
        raise InvalidRecordError(f"{path} has a value that would change as {kind}") from None
    return result


def require(condition: object, problem: str) -> None:
    if not condition:
        raise InvalidRecordError(problem)
