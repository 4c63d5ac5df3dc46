"""One partition is copied between two logs in memory, while responses get lost and the source changes."""

from random import Random
from types import SimpleNamespace
from typing import Any
from uuid import uuid4

import pytest
from harness.record_batches import record_batch
from klamm.migration.partition_copy import PartitionCopy
from klamm.migration.source import Bounds, Fetched, Position
from klamm.proto.copy_notes import Note
from klamm.proto.errors import KafkaError, NetworkError, OffsetOutOfRangeError
from klamm.proto.identifiers import TopicPartition
from klamm.proto.records.batch import batches, parse_header
from klamm.proto.records.transaction_marker import closing_marker

NAME = TopicPartition("orders", 0)
SETTINGS = {"cleanup.policy": "delete", "delete.retention.ms": "0"}


class Log:
    def __init__(self) -> None:
        self.batches: list[bytes] = []
        self.start = self.end = 0

    def bounds(self, _: object = None) -> dict[TopicPartition, Bounds]:
        return {NAME: Bounds(self.start, self.end, self.end)}

    def read(self, _: object, offset: int, committed: bool = False) -> Fetched:
        found = [each for each in self.batches if parse_header(each).next_offset > offset]
        return Fetched(b"".join(found[:3]) + b"".join(found[3:4])[:70], self.bounds()[NAME])


class SourceLog(Log):
    epoch = 0

    def starts(self, _: object) -> dict[TopicPartition, int]:
        return {NAME: self.start}

    def write(self, count: int, value: bytes = b"x") -> None:
        self.batches.append(bytes(record_batch([value] * count, base_offset=self.end, leader_epoch=self.epoch)))
        self.end += count

    def lose(self, count: int) -> None:
        self.epoch, self.end = self.epoch + 1, parse_header(self.batches[-count]).base_offset
        del self.batches[-count:]

    def fetch(self, position: Position) -> Fetched | KafkaError:
        later = (parse_header(each) for each in self.batches)
        epoch_end = next((each.base_offset for each in later if each.partition_leader_epoch > position.epoch), self.end)
        if position.epoch >= 0 and epoch_end < position.offset:
            return Fetched(b"", self.bounds()[NAME], diverged_at=epoch_end)
        return (
            self.read(NAME, position.offset) if self.start <= position.offset <= self.end else OffsetOutOfRangeError()
        )


class CopyLog(Log):
    """With `random`, an append may keep only its first batches, and its response may be lost."""

    def __init__(self, random: Random | None) -> None:
        super().__init__()
        self.admin, self.random = self, random

    def offsets(self, *_: object) -> dict[TopicPartition, int]:
        return {NAME: self.start}

    def append_copy(
        self,
        _: object,
        __: object,
        expected_end: int,
        data: bytes = b"",
        start_offset: int = 0,
        keep_records: bool = False,
    ) -> int:
        if expected_end == self.end:
            if start_offset > self.end:
                assert keep_records or not self.batches
                self.start = self.start if keep_records else start_offset
                self.end = start_offset
            for at, header in batches(data):
                if self.random and self.random.random() < 0.1:
                    break
                assert header.base_offset == self.end
                self.batches.append(data[at : at + header.size_bytes])
                self.end = header.next_offset
        if self.random and self.random.random() < 0.1:
            raise NetworkError
        return self.end


def copier(source: SourceLog, copy: CopyLog) -> PartitionCopy:
    pair: Any = SimpleNamespace(
        source=SimpleNamespace(topic_id=uuid4(), settings=SETTINGS),
        target=SimpleNamespace(info=SimpleNamespace(topic_id=uuid4())),
    )
    sides: Any = SimpleNamespace(source=source, target=copy)
    return PartitionCopy(sides, pair, NAME, Note())


def steps(running: PartitionCopy, source: SourceLog, count: int) -> None:
    for _ in range(count):
        if not running.note.stopped and (position := running.position()) is not None:
            running.take(source.fetch(position), asked_ms=1)


@pytest.mark.job("long", keep=10)
@pytest.mark.parametrize("seed", range(30))
def test_the_copy_equals_the_source_whatever_fails_and_however_many_copiers_run(seed: int) -> None:
    random = Random(seed)
    source, copy = SourceLog(), CopyLog(random)
    copiers = [copier(source, copy) for _ in range(1 + seed % 2)]
    for _ in range(60):
        match random.choice(("write", "write", "copy", "copy", "trim", "restart", "elect")):
            case "write":
                source.write(random.randint(1, 5))
            case "copy":
                steps(random.choice(copiers), source, 1)
            case "trim":
                source.start = random.randint(source.start, source.end)
            case "restart":
                copiers[0] = copier(source, copy)
            case "elect":
                source.epoch += 1
        assert copy.start <= source.start
    copy.random = None
    steps(copiers[0], source, 20)
    assert (copy.end, copiers[0].note.stopped, copiers[0].note.error) == (source.end, "", "")
    assert (
        source.start == source.end or copy.read(NAME, source.start).records == source.read(NAME, source.start).records
    )
    assert set(copy.batches) <= set(source.batches)


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("written_again", [[], [2], [2, 2], [2, 2, 2], [5]])
def test_a_truncation_stops_the_copy_and_changes_nothing(restarts: bool, written_again: list[int]) -> None:
    source = SourceLog()
    copy = CopyLog(None)
    running = copier(source, copy)
    for _ in range(3):
        source.write(2)
    steps(running, source, 2)
    before = list(copy.batches)
    source.lose(2)
    for count in written_again:
        source.write(count, b"other")
    running = copier(source, copy) if restarts else running
    steps(running, source, 5)
    assert running.note.stopped and copy.batches == before


def test_the_marker_that_closes_a_restored_log_does_not_stop_the_copy() -> None:
    source = SourceLog()
    copy = CopyLog(None)
    source.write(2)
    steps(copier(source, copy), source, 2)
    source.batches = [closing_marker(1, source.epoch)]
    source.write(3)
    steps(copier(source, copy), source, 2)
    assert copy.end == source.end


def test_a_source_that_is_one_record_short_is_not_caught_up() -> None:
    source = SourceLog()
    copy = CopyLog(None)
    for _ in range(2):
        source.write(1)
    steps(copier(source, copy), source, 2)
    source.lose(1)
    steps(running := copier(source, copy), source, 3)
    assert running.note.error and not running.note.caught_up_ms


def test_old_message_formats_are_refused() -> None:
    source = SourceLog()
    copy = CopyLog(None)
    source.write(1)
    source.batches[0] = source.batches[0][:16] + b"\1" + source.batches[0][17:]
    steps(running := copier(source, copy), source, 1)
    assert "MirrorMaker" in running.note.error and not copy.batches
