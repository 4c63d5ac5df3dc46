#!/usr/bin/env bash
# Code that mypyc 2.5.0 (PyPI: mypy) has compiled keeps exceptions for ever, with their tracebacks, if several tasks await
# inside an `except` block at the same time. The interpreter frees them. Await after the block instead.
#
# Seen: of 100 exceptions that were handled in groups of ten, the interpreter keeps 0, and the compiled code 90.
# Exit code 1 if versions with these pins behave differently.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
python3 -m venv venv
venv/bin/pip install --quiet --disable-pip-version-check mypy==2.5.0 setuptools==80.9.0
cat >retry.py <<'END'
import asyncio
from collections.abc import Awaitable


async def pause_after_error(work: Awaitable[None]) -> None:
    try:
        await work
    except ValueError:
        await asyncio.sleep(0)
END
cat >count.py <<'END'
import asyncio, gc, retry

class Failure(ValueError): pass

async def fail():
    await asyncio.sleep(0)
    raise Failure

async def main():
    for _ in range(10):
        await asyncio.gather(*(retry.pause_after_error(fail()) for _ in range(10)))
    gc.collect()
    print(sum(type(each) is Failure for each in gc.get_objects()))

asyncio.run(main())
END
interpreted=$(venv/bin/python count.py)
MYPYC_OPT_LEVEL=0 venv/bin/mypyc retry.py >/dev/null
compiled=$(venv/bin/python count.py)
echo "exceptions that are kept: $interpreted interpreted, $compiled compiled"
[[ "$interpreted" == 0 && "$compiled" -gt 50 ]]
