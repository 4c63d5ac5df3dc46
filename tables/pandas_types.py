"""Keeps pandas from turning integers into floats, which it does to a column with a null.

Source: "Storing pandas DataFrame objects in Apache Parquet format" in the documentation of pandas.
"""

import json
from collections.abc import Collection

import pyarrow as pa


def with_nullable_integers(schema: pa.Schema, never_null: Collection[str]) -> pa.Schema:
    """Returns the schema with metadata that gives its integers the types of pandas that have nulls, such as `Int64`."""
    columns = [
        {
            "name": column.name,
            "field_name": column.name,
            "pandas_type": str(column.type),
            "numpy_type": f"{'Int' if pa.types.is_signed_integer(column.type) else 'UInt'}{column.type.bit_width}",
            "metadata": None,
        }
        for column in schema
        if pa.types.is_integer(column.type) and column.name not in never_null
    ]
    return schema.with_metadata({"pandas": json.dumps({"index_columns": [], "column_indexes": [], "columns": columns})})
