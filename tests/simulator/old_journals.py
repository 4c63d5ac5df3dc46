"""`python -m simulator.old_journals FILE`: keeps what controllers decided in some simulated runs.

A journal holds commands, and each controller applies them independently. If a later version decided an old command
differently, controllers of two versions would silently diverge, and so would one that replays its own journal after an
upgrade. So this file keeps the commands of some runs, each with a digest of the decision;
tests/unit/controller/decisions/test_old_journals.py applies them again.

    file      zlib of: journal*
    journal   (length u32, command, digest)* 0 u32        integers are big-endian

The file is never rewritten, because compatibility begins with 0.1.0. New decisions need new commands, or new fields
in the old ones, and `--add` adds journals to the file.
"""

from __future__ import annotations

import argparse
import struct
import zlib
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import partial
from hashlib import sha256
from pathlib import Path
from typing import Final
from unittest import mock

from klamm.controller import state_machine
from klamm.controller.decisions.state import Applied, ControllerState, apply
from simulator.run import run_plan
from simulator.schedule import PROFILES, draw
from simulator.worlds import bucket

DIGEST_SIZE: Final = 4
RUNS_PER_PROFILE: Final = 4
BUCKET_SEEDS: Final = (0, 1)
_LENGTH: Final = struct.Struct(">I")


@dataclass(frozen=True, slots=True)
class Step:
    """One command, with the step before it."""

    before: Step | None
    command: bytes
    digest: bytes


def digest_of(applied: Applied) -> bytes:
    """The digest of a command's records and answer."""
    digest = sha256()
    for message in (*applied.records, applied.response):
        data = message.SerializeToString(deterministic=True)
        digest.update(_LENGTH.pack(len(data)) + data)
    return digest.digest()[:DIGEST_SIZE]


def read(path: Path) -> Iterator[list[tuple[bytes, bytes]]]:
    """Yields the journals: commands with their digests."""
    data, position = zlib.decompress(path.read_bytes()), 0
    journal: list[tuple[bytes, bytes]] = []
    while position < len(data):
        (length,) = _LENGTH.unpack_from(data, position)
        position += _LENGTH.size
        if not length:
            yield journal
            journal = []
            continue
        command, digest = data[position : position + length], data[position + length :][:DIGEST_SIZE]
        journal.append((command, digest))
        position += length + DIGEST_SIZE


def write(path: Path, journals: Iterable[list[tuple[bytes, bytes]]]) -> None:
    """Replaces the file."""
    data = bytearray()
    for journal in journals:
        for command, digest in journal:
            data += _LENGTH.pack(len(command)) + command + digest
        data += _LENGTH.pack(0)
    path.write_bytes(zlib.compress(bytes(data), 9))


def record(run: Callable[[], object]) -> list[tuple[bytes, bytes]]:
    """The commands that the quorum applied in this run, from the first one on."""
    steps: dict[int, tuple[ControllerState, Step]] = {}  # by the state after the step, which is kept alive
    ends: list[tuple[int, Step]] = []  # by the metadata offset after the step

    def apply_and_note(state: ControllerState, command: bytes) -> Applied:
        applied = apply(state, command)
        known = steps.get(id(state))
        if known is None and state.image.end_offset:
            return applied  # after a snapshot: another controller has applied these from the start
        step = Step(None if known is None else known[1], command, digest_of(applied))
        steps[id(applied.state)] = (applied.state, step)
        ends.append((applied.state.image.end_offset, step))
        return applied

    with mock.patch.object(state_machine, "apply", apply_and_note):
        run()
    journal = []
    step: Step | None = max(ends, key=lambda end: end[0])[1]
    while step is not None:
        journal.append((step.command, step.digest))
        step = step.before
    return journal[::-1]


def main() -> None:
    """Writes the file, or adds to it."""
    parser = argparse.ArgumentParser(prog="python -m simulator.old_journals", description=__doc__.splitlines()[0])
    parser.add_argument("file", type=Path)
    parser.add_argument("--add", action="store_true", help="keep the journals that are there")
    given = parser.parse_args()
    there = list(read(given.file)) if given.add else []
    plans = [
        draw(number * RUNS_PER_PROFILE + run, prefer=(profile,))
        for number, profile in enumerate(sorted(PROFILES))
        for run in range(RUNS_PER_PROFILE)
    ]
    runs = [*(partial(run_plan, each) for each in plans), *(partial(bucket.play, seed) for seed in BUCKET_SEEDS)]
    journals = [*there, *map(record, runs)]
    write(given.file, journals)
    print(f"{given.file}: {len(journals)} journals, {sum(map(len, journals))} commands")


if __name__ == "__main__":
    main()
