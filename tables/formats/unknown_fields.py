"""The column that keeps the fields which a Protobuf record has and its schema lacks.

It is null for a record without such fields. Otherwise it has the complete message, so that a class which knows the
fields finds them in their places. Keeping only the unknown fields would take less space. But Google's parser cannot
remove the known ones, so that would need a loop in Python over every nested message.
"""

from typing import Final

import pyarrow as pa

from .casts import family

UNKNOWN: Final = "_unknown"


def split_unknown(values: pa.Array, name: str = UNKNOWN, kind: str = "binary") -> tuple[pa.Array, pa.BinaryArray]:
    """Returns the values without the column for unknown fields, and that column. It is all null if they lack it.

    :param kind: the family of that column's type
    """
    index = values.type.get_field_index(name) if pa.types.is_struct(values.type) else -1
    if index < 0 or family(values.type[index].type) not in (kind, "null"):  # pandas loses the type of nulls
        return values, pa.nulls(len(values), pa.binary())
    fields = values.type.fields
    arrays = [values.field(position) for position in range(len(fields))]
    del fields[index]
    del arrays[index]
    known = pa.StructArray.from_arrays(arrays, fields=fields, mask=values.is_null())
    return known, values.flatten()[index].cast(pa.binary())
