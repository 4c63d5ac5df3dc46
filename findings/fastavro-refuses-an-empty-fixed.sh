#!/usr/bin/env bash
# fastavro 1.15.0 (PyPI) refuses a schema with a `fixed` type of size 0. Version 1.14.0 and Apache's avro 1.12.2 accept it, so
# an upgrade makes such a schema unusable.
#
# Seen: 1.14.0 accepted; 1.15.0 SchemaParseException;
# Exit code 1 if these versions behave differently.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
seen=
for version in 1.14.0 1.15.0; do
  python3 -m pip install --quiet --disable-pip-version-check --target "$folder/$version" "fastavro==$version" avro==1.12.2
  seen+=" $version $(PYTHONPATH="$folder/$version" python3 - <<'PROGRAM'
import json

import avro.schema
import fastavro

schema = {"type": "fixed", "name": "Marker", "size": 0}
assert avro.schema.parse(json.dumps(schema)).size == 0
try:
    fastavro.parse_schema(schema)
    print("accepted")
except fastavro.schema.SchemaParseException as error:
    print(type(error).__name__)
PROGRAM
);"
done
echo "Seen:$seen"
test "$seen" = " 1.14.0 accepted; 1.15.0 SchemaParseException;"
