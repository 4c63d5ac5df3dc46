"""kafka-go and franz-go, through the program in contract/go/."""

import functools
import shutil
import subprocess
from pathlib import Path

from harness.waiting import WAIT_S

LIBRARIES = ("kafka-go", "franz-go")
SOURCE = Path(__file__).parent / "go"
PROGRAM = Path(__file__).parents[2] / "build" / "go" / "reader"
_BUILD_SECONDS_MAX = 900


class NoGoError(Exception):
    """Go is not installed."""


@functools.cache
def reader() -> Path:
    """Builds the program, unless it is up to date."""
    if shutil.which("go") is None:
        raise NoGoError("there is no Go")
    subprocess.run(
        ["go", "build", "-buildvcs=false", "-o", PROGRAM], cwd=SOURCE, check=True, timeout=_BUILD_SECONDS_MAX
    )
    return PROGRAM


def read_offsets(library: str, servers: str, topic: str, partition: int, last_offset: int) -> list[int]:
    """Returns the offsets of the messages that a program gets, from the start to a moment after `last_offset`.

    kafka-go knows no transactions, so it also returns their markers and aborted records.
    """
    command = [reader(), library, servers, topic, str(partition), str(last_offset)]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=4 * WAIT_S)
    assert done.returncode == 0, f"{library} has read {done.stdout.split()[:100]}, and then: {done.stderr[:2000]}"
    return [int(line) for line in done.stdout.split()]
