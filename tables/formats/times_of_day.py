"""Deals with times that are no time of day.

The TIME of MariaDB and MySQL is also a duration, from -838 to 838 hours. Readers pass such a value on, although Arrow
does not allow it. In a field of a record's value it then becomes null, so that the rest of the row is not lost with it.
"""

from collections import Counter
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

from ...schemas.schema import InvalidRecordError

DAY_IN: Final = {"s": 86_400, "ms": 86_400 * 10**3, "us": 86_400 * 10**6, "ns": 86_400 * 10**9}

type LostTimes = Counter[tuple[str, ...]]
"""How many times have become null, by the names that lead to their field."""


def without_invalid_times(values: pa.Array, path: tuple[str, ...] = ()) -> tuple[pa.Array, LostTimes]:
    """Replaces the invalid times with null, in structs at any depth, but not in lists and maps."""
    lost: LostTimes = Counter()
    if pa.types.is_time(values.type):
        counts = values.view(pa.int32() if values.type.bit_width == 32 else pa.int64())
        is_invalid = pc.or_(pc.less(counts, 0), pc.greater_equal(counts, DAY_IN[values.type.unit]))
        if is_invalid.true_count:
            lost[path] = is_invalid.true_count
            values = pc.if_else(is_invalid, None, values)
    elif pa.types.is_struct(values.type) and _has_times(values.type):
        arrays = []
        for name, array in zip(values.type.names, values.flatten(), strict=True):
            valid, lost_in_field = without_invalid_times(array, (*path, name))
            arrays.append(valid)
            lost += lost_in_field
        if lost:
            values = pa.StructArray.from_arrays(arrays, fields=values.type, mask=values.is_null())
    return values, lost


def check_times(values: pa.Array, *, allows_loss: bool) -> None:
    """Raises an `InvalidRecordError` for an invalid time, unless a loss is allowed and the time can become null."""
    if not _has_times(values.type):
        return
    if allows_loss:
        values, _ = without_invalid_times(values)
    try:
        values.validate(full=True)
    except pa.ArrowInvalid:
        raise InvalidRecordError("a time of day is negative or more than 24 hours") from None


def _has_times(arrow_type: pa.DataType) -> bool:
    inner_types = (arrow_type.field(index).type for index in range(arrow_type.num_fields))
    return bool(pa.types.is_time(arrow_type)) or any(map(_has_times, inner_types))
