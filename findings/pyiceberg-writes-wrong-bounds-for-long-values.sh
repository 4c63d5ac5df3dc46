#!/usr/bin/env bash
# pyiceberg 0.12.0 with pyarrow 27.0.0: a file gets wrong bounds if the greatest text of one row group has 5,000 bytes.
# Parquet leaves such a value out of its statistics, and pyiceberg takes the bounds from the other row groups alone.
#
# A filter then skips a file that has matching rows. Set the metrics mode of such a column to `counts`.
#
# Seen: rows: 4; rows with text = 'm': 0
# Exit code 1 if the row is found.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/venv"
"$folder/venv/bin/pip" install --quiet --disable-pip-version-check 'pyiceberg[sql-sqlite]==0.12.0' pyarrow==27.0.0
"$folder/venv/bin/python" - "$folder" <<'PROGRAM'
import sys

import pyarrow as pa
from pyiceberg.catalog.sql import SqlCatalog

catalog = SqlCatalog("lake", uri=f"sqlite:///{sys.argv[1]}/catalog.db", warehouse=f"file://{sys.argv[1]}")
catalog.create_namespace("shop")
rows = pa.table({"text": ["k", "l", "m", "z" * 5000]})
table = catalog.create_table("shop.notes", rows.schema, properties={"write.parquet.row-group-limit": "2"})
table.append(rows)
found = table.scan("text = 'm'").to_arrow()
print(f"rows: {len(table.scan().to_arrow())}; rows with text = 'm': {len(found)}")
sys.exit(len(found))
PROGRAM
