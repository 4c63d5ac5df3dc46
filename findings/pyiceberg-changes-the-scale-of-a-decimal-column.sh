#!/usr/bin/env bash
# pyiceberg 0.12.0: a schema update may change the scale of a decimal column, which Iceberg's specification forbids.
# `promote` compares the old scale with itself. `union_by_name` does it without a word when a frame has a wider decimal.
#
# The old files and their bounds keep their unscaled numbers, so a filter then skips files that have matching rows.
# Compare the scales yourself before you update a schema.
#
# Seen: the column is now decimal(12, 4)
#       rows: 1; rows with price > 1.0000: 0
# Exit code 1 if the update is refused.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/venv"
"$folder/venv/bin/pip" install --quiet --disable-pip-version-check 'pyiceberg[sql-sqlite]==0.12.0' pyarrow==27.0.0
"$folder/venv/bin/python" - "$folder" <<'PROGRAM'
import sys
from decimal import Decimal

import pyarrow as pa
from pyiceberg.catalog.sql import SqlCatalog

catalog = SqlCatalog("lake", uri=f"sqlite:///{sys.argv[1]}/catalog.db", warehouse=f"file://{sys.argv[1]}")
catalog.create_namespace("shop")
rows = pa.table({"price": pa.array([Decimal("1.50")], pa.decimal128(10, 2))})
table = catalog.create_table("shop.orders", rows.schema)
table.append(rows)
table.update_schema().union_by_name(pa.schema({"price": pa.decimal128(12, 4)})).commit()
print("the column is now", table.schema().find_type("price"))
print(f"rows: {len(table.scan().to_arrow())}; rows with price > 1.0000: {len(table.scan('price > 1.0000').to_arrow())}")
PROGRAM
