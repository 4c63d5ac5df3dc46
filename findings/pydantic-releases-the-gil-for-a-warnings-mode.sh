#!/usr/bin/env bash
# pydantic 2.14.4 (PyPI) releases the GIL in each `model_dump_json(warnings="error")`, even for a valid model, but not with
# `warnings=True`. A producer's background thread then wakes up between records, which can cost more than the serialization.
#
# Seen: warnings=True keeps the GIL; warnings='error' releases the GIL;
# Exit code 1 if this version behaves differently.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m pip install --quiet --disable-pip-version-check --target "$folder" pydantic==2.14.4
seen=$(PYTHONPATH="$folder" python3 - <<'PROGRAM'
import sys
import threading
import time

from pydantic import BaseModel


class Order(BaseModel):
    id: int


def count_turns():
    while True:
        time.sleep(0.001)
        turns.append(None)


turns = []
order = Order(id=1)
sys.setswitchinterval(30)  # the other thread runs only if this one releases the GIL
threading.Thread(target=count_turns, daemon=True).start()
for mode in (True, "error"):
    order.model_dump_json(warnings=mode)
    turns.clear()
    for _ in range(200_000):
        order.model_dump_json(warnings=mode)
    print(f" warnings={mode!r} {'releases' if turns else 'keeps'} the GIL;", end="")
PROGRAM
)
echo "Seen:$seen"
test "$seen" = " warnings=True keeps the GIL; warnings='error' releases the GIL;"
