"""Backups of a simulated cluster whose files are damaged: a restore goes on, and the next backup repairs them."""

import errno
import os
import shutil
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest
from klamm.client import AsyncAdmin, AsyncProducer, NewTopic
from klamm.operations.archive import archive as archiving
from klamm.operations.archive.archive import CREDENTIALS, MANIFEST, Archive
from klamm.operations.archive.backup import back_up
from klamm.operations.archive.restore import restore
from klamm.proto.records.batch import batches
from simulator.lone_client import simulate_client
from simulator.topic_creation import create_topics

TOPICS = ["damaged", "intact"]
VALUES = [b"%02d" % number * 20 for number in range(12)]
FILE = f"{0:020d}.log"


def flip(batch: int, position: int, bit: int = 1) -> Callable[[Path], None]:
    def damage(path: Path) -> None:
        data = bytearray(path.read_bytes())
        data[list(batches(data))[batch][0] + position] ^= bit
        path.write_bytes(data)

    return damage


def ending_at(batch: int, position: int) -> Callable[[Path], None]:
    return lambda path: os.truncate(path, list(batches(path.read_bytes()))[batch][0] + position)


def take_the_file_of_another_topic(path: Path) -> None:
    """It has the same offsets, and every batch is intact."""
    shutil.copyfile(path.parents[2] / "intact/0" / path.name, path)


DAMAGE: dict[str, tuple[Callable[[Path], None], int, int]] = {
    "a record": (flip(1, 70), 2, 4),
    "a length": (flip(1, 11), 2, 4),
    "a negative length": (flip(0, 8, 0x80), 0, 2),
    "a base offset far up": (flip(3, 3), 6, 8),
    "a base offset a little up": (flip(1, 7), 2, 4),
    "a base offset down": (flip(2, 7, 4), 4, 6),
    "a torn end": (ending_at(2, 30), 4, 8),
    "an end between batches": (ending_at(3, 0), 6, 8),
    "a missing file": (Path.unlink, 0, 8),
    "a foreign file": (take_the_file_of_another_topic, 0, 8),
}
"""What happens to the first file, which has four batches of two records, and the offsets that it loses."""


def with_backup(folder: Path, test: Callable[[dict[str, Any]], Awaitable[None]]) -> None:
    """Runs `test` with the settings of a client, after two backups of two topics."""

    async def client(settings: dict[str, Any], _: object) -> None:
        await create_topics(settings["bootstrap_servers"], [NewTopic(name, 1, 1) for name in TOPICS])
        for values in (VALUES[:8], VALUES[8:]):
            async with AsyncProducer(**settings) as producer:
                for name in TOPICS:
                    for value in values:
                        await producer.send(name, value)
            await back_up(folder, **settings)
        await test(settings)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(archiving, "BATCH_BYTES", 170)
        simulate_client(client)


def values_in(folder: Path, topic: str) -> list[bytes | None]:
    return [record.value for record in Archive(folder).partition(topic, 0).records()]


async def delete_topics(settings: dict[str, Any]) -> None:
    async with AsyncAdmin(**settings) as admin:
        await admin.delete_topics(TOPICS)


@pytest.mark.parametrize("kind", DAMAGE)
def test_a_restore_goes_on_past_damage_and_the_next_backup_repairs_it(kind: str, tmp_path: Path) -> None:
    damage, first, end = DAMAGE[kind]
    folder, repaired, check = tmp_path / "backup", tmp_path / "repaired", tmp_path / "check"
    named = [f"damaged-0: offsets {first} to {end - 1} (file {FILE})"]

    async def test(settings: dict[str, Any]) -> None:
        damage(folder / "topics/damaged/0" / FILE)
        shutil.copytree(folder, repaired)
        async with AsyncProducer(**settings) as producer:
            await producer.send("damaged", b"new")
        copied = await back_up(repaired, **settings)
        assert (copied.repaired, copied.lost, copied.skipped, copied.renamed) == (named, [], [], {})
        assert values_in(repaired, "damaged") == [*VALUES, b"new"]
        manifest = Archive(repaired).read()
        assert manifest is not None
        assert not any(
            Archive(repaired).damage(each) or Archive(repaired).lacks_files(each) for each in manifest.topics
        )
        await delete_topics(settings)
        assert (await restore(folder, **settings)).left_out == named
        await back_up(check, **settings)
        assert (values_in(check, "damaged"), values_in(check, "intact")) == (VALUES[:first] + VALUES[end:], VALUES)
        offsets = [record.offset for record in Archive(check).partition("damaged", 0).records()]
        assert offsets == [*range(first), *range(end, len(VALUES))]

    with_backup(folder, test)


@pytest.mark.parametrize("first_offset", [4, 14], ids=["within the records", "after them"])
def test_a_foreign_file_under_a_new_name_is_no_part_of_the_backup(first_offset: int, tmp_path: Path) -> None:
    more = [b"new"] * 4

    async def test(settings: dict[str, Any]) -> None:
        shutil.copyfile(tmp_path / "topics/intact/0" / FILE, tmp_path / f"topics/damaged/0/{first_offset:020d}.log")
        async with AsyncProducer(**settings) as producer:
            for value in more:
                await producer.send("damaged", value)
        copied = await back_up(tmp_path, **settings)
        assert (copied.repaired, copied.lost, copied.records) == ([], [], len(more))
        await delete_topics(settings)
        restored = await restore(tmp_path, **settings)
        assert (restored.records, restored.left_out) == (2 * len(VALUES) + len(more), [])

    with_backup(tmp_path, test)


def test_a_file_that_the_disk_cannot_read_is_left_out(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    read_bytes = Path.read_bytes

    def fail(*_: object) -> bytes:
        raise OSError(errno.EIO, "Input/output error")

    async def test(settings: dict[str, Any]) -> None:
        bad = tmp_path / "topics/damaged/0" / FILE
        monkeypatch.setattr(Path, "read_bytes", lambda path: fail() if path == bad else read_bytes(path))
        monkeypatch.setattr(os, "pread", fail)
        await delete_topics(settings)
        restored = await restore(tmp_path, **settings)
        assert (restored.records, restored.left_out) == (16, [f"damaged-0: offsets 0 to 7 (file {FILE})"])

    with_backup(tmp_path, test)


@pytest.mark.parametrize("swap", [('"partitions": 1', '"partitions": 3'), ("{", "z")], ids=["still JSON", "no JSON"])
def test_a_damaged_manifest_or_file_of_passwords_holds_up_no_restore(swap: tuple[str, str], tmp_path: Path) -> None:
    async def test(settings: dict[str, Any]) -> None:
        (tmp_path / MANIFEST).write_text((tmp_path / MANIFEST).read_text().replace(*swap, 1))
        (tmp_path / CREDENTIALS).write_text("[{")
        await delete_topics(settings)
        restored = await restore(tmp_path, with_permissions=True, **settings)
        assert restored.records == 24
        assert "its copy" in (restored.manifest_damage or "")
        assert [each.partition(":")[0] for each in restored.left_out] == ["the passwords"]

    with_backup(tmp_path, test)
