"""The scan of a segment names exactly the damaged batches, and finds the intact ones after them (rule 39)."""

import errno
from collections.abc import Sequence

import pytest
from harness.record_batches import record_batch
from klamm.broker.log.formats.epoch_cache import EpochCache, EpochEntry
from klamm.broker.log.segments.segment_scan import MISSING, UNREADABLE, DamagedRange, IntactBatch, SegmentScan
from klamm.proto.identifiers import LeaderEpoch, Offset
from klamm.proto.records.batch import set_offset_and_epoch

EPOCHS = EpochCache([EpochEntry(LeaderEpoch(3), Offset(0))])


def _batch(base_offset: int, value: bytes = b"value") -> bytes:
    batch = bytearray(record_batch((value, value)))
    set_offset_and_epoch(batch, base_offset, 3)
    return bytes(batch)


SIZE = len(_batch(0))


def _file(bases: Sequence[int]) -> bytearray:
    return bytearray(b"".join(map(_batch, bases)))


def _scan(
    data: bytes | bytearray,
    end_offset: int | None,
    *,
    gaps: bool = False,
    bad: range = range(0),
    indexed: dict[int, int] | None = None,
) -> tuple[list[int], list[DamagedRange]]:
    def pread(position: int, size: int) -> bytes:
        if bad and position < bad.stop and bad.start < position + size:
            raise OSError(errno.EIO, "Input/output error")
        return bytes(data[position : position + size])

    scan = SegmentScan(
        pread, len(data), base_offset=100, end_offset=end_offset, gaps=gaps, epochs=EPOCHS, indexed=(indexed or {}).get
    )
    found = list(scan.run())
    intact = [each.header.base_offset for each in found if isinstance(each, IntactBatch)]
    return intact, [each for each in found if isinstance(each, DamagedRange)]


def _offsets(ranges: list[DamagedRange]) -> list[tuple[int, int]]:
    return [(each.first_offset, each.end_offset) for each in ranges]


@pytest.mark.rules("39")
@pytest.mark.parametrize("number", [0, 1, 3])
def test_any_flipped_bit_costs_exactly_its_batch(number: int) -> None:
    bases = [100, 102, 104, 106]
    for bit in range(8 * SIZE):
        data = _file(bases)
        data[number * SIZE + bit // 8] ^= 1 << bit % 8
        intact, (damaged,) = _scan(data, 108)
        assert intact == [base for base in bases if base != bases[number]], bit
        assert _offsets([damaged]) == [(bases[number], bases[number] + 2)]
        assert (damaged.position, damaged.end_position) == (number * SIZE, (number + 1) * SIZE)


@pytest.mark.rules("39")
@pytest.mark.parametrize("damaged_count", [1, 2])
def test_the_last_batch_does_not_move_the_log_end_against_the_headers_before_it(damaged_count: int) -> None:
    data = _file([100, 102, 104, 106])
    for number in range(3 - damaged_count, 3):
        data[(number + 1) * SIZE - 3] ^= 1
    data[3 * SIZE + 6] ^= 8  # its base offset
    intact, (damaged,) = _scan(data, None)
    end_offset = 106 - 2 * damaged_count
    assert (intact[-1], _offsets([damaged]), damaged.end_position) == (end_offset - 2, [(end_offset,) * 2], len(data))


@pytest.mark.rules("39")
def test_a_flipped_bit_before_the_last_batch_does_not_cost_that_one() -> None:
    for bit in range(8 * SIZE):
        data = _file([100, 102, 104])
        data[SIZE + bit // 8] ^= 1 << bit % 8
        assert _scan(data, None)[0] == [100, 104], bit


def test_an_intact_batch_between_two_damaged_ones_is_found() -> None:
    data = _file([100, 102, 104, 106])
    data[SIZE - 3] ^= 1
    data[2 * SIZE + 7] ^= 1
    intact, damaged = _scan(data, 108)
    assert (intact, _offsets(damaged)) == ([102, 106], [(100, 102), (104, 106)])


@pytest.mark.parametrize("is_wiped", [False, True])
def test_a_batch_in_the_value_of_a_record_is_not_taken_for_the_next_one(is_wiped: bool) -> None:
    data = bytearray(_batch(100, _batch(102, b"forged")) + _file([102, 104]))
    data[30] ^= 1
    if is_wiped:
        data[:61] = bytes(61)
    _, (damaged,) = _scan(data, 106)
    assert damaged.end_position == len(data) - 2 * SIZE


def test_an_unreadable_sector_costs_the_batches_in_it() -> None:
    bases = list(range(100, 160, 2))
    intact, (damaged,) = _scan(_file(bases), 160, bad=range(1024, 1536))
    assert intact == bases[: 1024 // SIZE] + bases[1535 // SIZE + 1 :]
    assert damaged.reason == UNREADABLE


@pytest.mark.parametrize("gaps", [False, True])
def test_a_segment_must_end_where_the_next_one_begins(gaps: bool) -> None:
    assert _scan(_file([100, 102]), 200, gaps=gaps)[1] == [DamagedRange(104, 200, 100, 2 * SIZE, 2 * SIZE, MISSING)]
    assert _offsets(_scan(_file([100, 102])[:-9], 200, gaps=gaps)[1]) == [(102, 200)]


def test_damage_at_an_unknown_end_has_no_offsets() -> None:
    intact, damaged = _scan(_file([100, 102])[:-9], None)
    assert (intact, _offsets(damaged)) == ([100], [(102, 102)])


def test_in_a_compacted_log_a_base_offset_is_checked_against_the_neighbours_and_the_index() -> None:
    assert _scan(_file([100, 110, 120, 130]), 132, gaps=True) == ([100, 110, 120, 130], [])
    intact, damaged = _scan(_file([100, 126, 120, 130]), 132, gaps=True)
    assert (intact, _offsets(damaged)) == ([100, 130], [(102, 130)])
    assert _offsets(_scan(_file([100, 110, 120, 128]), 132, gaps=True)[1]) == [(122, 132)]
    assert _offsets(_scan(_file([100, 114, 120, 130]), 132, gaps=True, indexed={SIZE: 111})[1]) == [(102, 120)]
    assert _scan(_file([100, 110, 120, 130]), 132, gaps=True, indexed={SIZE: 239})[1] == [], "the index is wrong"


@pytest.mark.rules("39")
def test_a_batch_that_was_written_to_the_wrong_place_does_not_pass_for_one_after_a_gap() -> None:
    data = bytearray(_file([100, 120, 120, 130]))
    data[2 * SIZE : 2 * SIZE + 20] = bytes(20)  # it was longer than the batch that it has overwritten
    assert _offsets(_scan(data, 132, gaps=True, indexed={SIZE: 111})[1]) == [(102, 130)]
