#!/usr/bin/env bash
# protobuf 7.37.1 (PyPI) with Python 3.15: json_format gives a FutureWarning when it parses its own output. It writes a
# bytes field in standard Base64, but reads it with urlsafe_b64decode, which now warns that future versions will discard
# "+" and "/". The value is still correct. With warnings as errors, only messages with certain bytes fail.
#
# Needs python3.15, or its path in PYTHON.
# Seen: "YWJj" equal []; "++++" equal ['FutureWarning']
# Exit code 1 if this version behaves differently.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
"${PYTHON:-python3.15}" -m venv "$folder/venv"
"$folder/venv/bin/pip" install --quiet --disable-pip-version-check protobuf==7.37.1
cat > "$folder/program.py" <<'PROGRAM'
import warnings

from google.protobuf import json_format
from google.protobuf.wrappers_pb2 import BytesValue

reports = []
for value in (b"abc", b"\xfb\xef\xbe"):
    text = json_format.MessageToJson(BytesValue(value=value))
    with warnings.catch_warnings(record=True, action="always") as caught:
        parsed = json_format.Parse(text, BytesValue())
    categories = [warning.category.__name__ for warning in caught]
    reports.append(f"{text} {'equal' if parsed.value == value else 'different'} {categories}")
print("; ".join(reports))
PROGRAM
seen=$("$folder/venv/bin/python" "$folder/program.py")
echo "$seen"
[ "$seen" = "\"YWJj\" equal []; \"++++\" equal ['FutureWarning']" ]
