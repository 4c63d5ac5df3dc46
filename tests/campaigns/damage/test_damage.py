"""The damage campaign notices each kind of wrong result, and each of its faults changes something."""

from pathlib import Path
from random import Random

import pytest

from campaigns.damage.disk_faults import copy_folder, damage
from campaigns.damage.workload import Record, difference

OLD, OTHER, TOMBSTONE, NEWER = (
    Record(0, b"a", b"old"),
    Record(1, b"b", b"other"),
    Record(4, b"a", None),
    Record(5, b"b", b"newer"),
)
ACKNOWLEDGED = [OLD, OTHER, TOMBSTONE, NEWER]


@pytest.mark.parametrize(
    ("read", "compacted", "text"),
    [
        (ACKNOWLEDGED, False, ""),
        ([OLD, TOMBSTONE, NEWER], False, "1 records are missing, the first at offset 1"),
        ([OLD, OTHER, OTHER, TOMBSTONE, NEWER], False, "records are repeated or out of order"),
        ([OTHER, OLD, TOMBSTONE, NEWER], False, "records are repeated or out of order"),
        ([OLD, OTHER, Record(2, b"c", b"aborted"), TOMBSTONE, NEWER], True, "1 records were not acknowledged"),
        ([TOMBSTONE, NEWER], True, ""),
        ([NEWER], True, ""),
        ([OLD, NEWER], True, "1 keys have a wrong value, such as b'a'"),
        ([OTHER, TOMBSTONE], True, "1 keys have a wrong value, such as b'b'"),
    ],
)
def test_what_a_reader_got_is_compared_with_what_was_acknowledged(
    read: list[Record], compacted: bool, text: str
) -> None:
    found = difference(ACKNOWLEDGED, read, compacted=compacted)
    assert found.startswith(text) and bool(found) == bool(text)


def test_each_fault_changes_the_folder(tmp_path: Path) -> None:
    def fill(folder: Path, text: bytes) -> None:
        (folder / "t-0").mkdir(parents=True)
        for name in ("t-0/0.log", "t-0/0.index", "checkpoint"):
            (folder / name).write_bytes(text * 300)

    def content(folder: Path) -> dict[Path, bytes]:
        return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}

    fill(tmp_path / "old", b"old")
    fill(tmp_path / "new", b"newer")
    kinds = set()
    for seed in range(100):
        copy_folder(tmp_path / "new", tmp_path / "data")
        before = content(tmp_path / "data")
        text = damage(tmp_path / "data", tmp_path / "old", Random(seed), is_running=False)
        assert content(tmp_path / "data") != before, text
        kinds.add(text.split()[1])
    assert kinds == {"bit", "the", "cut", "deleted", "replaced"}
