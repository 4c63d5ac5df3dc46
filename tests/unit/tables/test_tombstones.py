"""Which removed tombstones an upsert can do without."""

import pyarrow as pa
from harness.raw_records import Record, raw_batch
from klamm.tables.iceberg.tombstones import BEGINNING, Beginning, has_all_offsets


def test_the_tombstones_that_expire_during_a_first_load_are_harmless_for_one_retention_time() -> None:
    beginning = Beginning.of({BEGINNING: Beginning(time_ms=1000, marks={0: 5}, ends={0: 20}).dump()})
    assert beginning.harmless_mark(0, now_ms=1099, retention_ms=100) == 20
    assert beginning.harmless_mark(0, now_ms=1100, retention_ms=100) == 5
    assert beginning.harmless_mark(1, now_ms=1099, retention_ms=100) == 0
    assert Beginning.of({}).harmless_mark(0, now_ms=1099, retention_ms=100) == 0


def test_a_sink_that_has_read_each_offset_has_missed_no_tombstone() -> None:
    raw = raw_batch([Record(None, partition=partition) for partition in (0, 1, 0, 0)])
    assert has_all_offsets(raw, 0, 0, 3)
    assert not has_all_offsets(raw, 0, 0, 4)
    assert not has_all_offsets(raw.take(pa.array([0, 1, 3])), 0, 0, 3)
