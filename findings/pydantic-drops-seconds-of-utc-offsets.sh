#!/usr/bin/env bash
# pydantic 2.14.4: a datetime whose UTC offset is not a whole number of minutes comes back from JSON as another instant.
# The offset loses its seconds, the local time stays, and nothing warns. zoneinfo gives such offsets for old dates, in
# Liberia until 1972. Convert to UTC first.
#
# Seen: 1971-06-01T12:00:00-00:44:30 is read back 30 s off; in UTC, 0 s off
# Exit code 1 if that changes.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/venv"
"$folder/venv/bin/pip" install --quiet --disable-pip-version-check pydantic==2.14.4 tzdata==2025.2
"$folder/venv/bin/python" - <<'PROGRAM'
import sys
from datetime import datetime, timezone
from zoneinfo import ZoneInfo

from pydantic import TypeAdapter


def seconds_off(moment):
    adapter = TypeAdapter(datetime)
    read = adapter.validate_json(adapter.dump_json(moment, warnings="error"))
    return abs(read - moment).seconds


noon = datetime(1971, 6, 1, 12, tzinfo=ZoneInfo("Africa/Monrovia"))
local = seconds_off(noon)
in_utc = seconds_off(noon.astimezone(timezone.utc))
print(f"{noon.isoformat()} is read back {local} s off; in UTC, {in_utc} s off")
sys.exit((local, in_utc) != (30, 0))
PROGRAM
