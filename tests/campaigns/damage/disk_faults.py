"""Random damage to the folder of a broker. Files are found by listing it, so new kinds of files are hit as well."""

import contextlib
import os
import shutil
from collections import defaultdict
from pathlib import Path
from random import Random
from typing import Final

from klamm.broker.log.errors import CorruptFileError
from klamm.broker.log.formats.state_file import SLOT_POSITIONS, STATE_FILE
from klamm.broker.log.segments.segment_summary import read_summary
from klamm.node.process.file_system import RealFileSystem

SECTOR_BYTES: Final = 512
HEADER_BYTES: Final = 21
"""Base offset, length, leader epoch, magic and CRC of a batch: the part that the CRC does not cover."""


def damage(folder: Path, old_copy: Path, random: Random, *, is_running: bool) -> str:
    """Does one kind of damage to `folder`, and says which. `old_copy` is what it held earlier."""
    while True:
        if not is_running and random.random() < 0.15:
            return _damage_folder(folder, old_copy, random)
        path = _choose_file(folder, random)
        fault = random.choice((_flip_bit, _flip_bit, _flip_bit, _zero_sector, _shorten, _delete, _bring_back))
        with contextlib.suppress(FileNotFoundError):  # a running broker deletes files, too
            if description := fault(path, old_copy / path.relative_to(folder), random):
                return f"{path.relative_to(folder)}: {description}"


def damage_last_summary(folder: Path, old_copy: Path, random: Random) -> str:
    """Makes the summary of some active segment stale, torn, or one from before a truncation; "" if there is none."""
    last_segments = (max(each.glob("*.log"), default=None) for each in sorted(folder.glob("*/")))
    summaries = [path.with_suffix(".summary") for path in last_segments if path is not None]
    summaries = [path for path in summaries if path.exists()]
    if not summaries:
        return ""
    path = random.choice(summaries)
    fault = random.choice((_bring_back, _shorten, _describe_truncated_batches))
    with contextlib.suppress(FileNotFoundError, CorruptFileError):
        if description := fault(path, old_copy / path.relative_to(folder), random):
            return f"{path.relative_to(folder)}: {description}"
    return ""


def copy_folder(folder: Path, target: Path) -> None:
    """Copies file by file, as a backup program does while the broker runs."""
    shutil.rmtree(target, ignore_errors=True)
    for parent, _, names in os.walk(folder):
        into = target / Path(parent).relative_to(folder)
        into.mkdir(parents=True, exist_ok=True)
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                shutil.copy2(Path(parent, name), into / name)


def _choose_file(folder: Path, random: Random) -> Path:
    """A segment in half of the cases. Otherwise each kind of file is as likely as the others, however many it has."""
    by_kind: dict[str, list[Path]] = defaultdict(list)
    for parent, _, names in os.walk(folder):
        for path in (Path(parent, name) for name in names):
            by_kind[path.name.lstrip("0123456789")].append(path)
    kind = ".log" if ".log" in by_kind and random.random() < 0.5 else random.choice(sorted(by_kind))
    return random.choice(sorted(by_kind[kind]))


def _damage_folder(folder: Path, old_copy: Path, random: Random) -> str:
    partitions = sorted(each.name for each in folder.iterdir() if any(each.glob("*.log")))
    name = random.choice(partitions) if partitions and random.random() < 0.6 else "."
    shutil.rmtree(folder / name)
    if (old_copy / name).exists() and (name == "." or random.random() < 0.6):
        shutil.copytree(old_copy / name, folder / name)
        return f"{name}/: replaced by an old copy"
    return f"{name}/: deleted"


def _any_position(path: Path, size: int, random: Random) -> int:
    if path.name == STATE_FILE:  # most of it is padding, so aim at a slot
        return min(random.choice(SLOT_POSITIONS) + random.randrange(SECTOR_BYTES), size - 1)
    return random.randrange(size)


def _flip_bit(path: Path, _: Path, random: Random) -> str:
    content = path.read_bytes()
    if not content:
        return ""
    position = _any_position(path, len(content), random)
    if path.suffix == ".log" and random.random() < 0.3:
        position = min(random.choice(_batch_positions(content)) + random.randrange(HEADER_BYTES), len(content) - 1)
    bit = random.randrange(8)
    _overwrite(path, position, bytes([content[position] ^ (1 << bit)]))
    return f"bit {bit} of byte {position} flipped"


def _zero_sector(path: Path, _: Path, random: Random) -> str:
    size = path.stat().st_size
    if not size:
        return ""
    position = _any_position(path, size, random) // SECTOR_BYTES * SECTOR_BYTES
    _overwrite(path, position, bytes(min(SECTOR_BYTES, size - position)))
    return f"the sector at {position} zeroed"


def _shorten(path: Path, _: Path, random: Random) -> str:
    content = path.read_bytes()
    if not content:
        return ""
    size = random.randrange(len(content))
    if path.suffix == ".log" and random.random() < 0.5:  # between two batches, where nothing looks torn
        size = random.choice(_batch_positions(content))
    os.truncate(path, size)
    return f"cut from {len(content)} to {size} bytes"


def _delete(path: Path, _: Path, __: Random) -> str:
    path.unlink()
    return "deleted"


def _bring_back(path: Path, old: Path, _: Random) -> str:
    content = old.read_bytes()
    if content == path.read_bytes():
        return ""
    path.write_bytes(content)
    return "replaced by an old copy"


def _describe_truncated_batches(path: Path, _: Path, __: Random) -> str:
    """The campaign's replicas never diverge, so this makes up a summary of other batches, none of them aborted."""
    summary = read_summary(RealFileSystem(), str(path))
    last_batch = bytearray(summary.last_batch)
    last_batch[HEADER_BYTES - 1] ^= 0xFF  # its CRC
    path.write_bytes(summary._replace(last_batch=bytes(last_batch), aborts_checksum=0).encode())
    return "replaced by one from before a truncation"


def _overwrite(path: Path, position: int, content: bytes) -> None:
    with path.open("r+b") as file:
        file.seek(position)
        file.write(content)


def _batch_positions(content: bytes) -> list[int]:
    positions = [0]
    while (after := positions[-1] + 12 + int.from_bytes(content[positions[-1] + 8 :][:4], "big")) < len(content):
        positions.append(after)
    return positions
