"""The columns that the compiled build writes hold the same values as the records."""

from __future__ import annotations

from random import Random

from harness.generated_records import generated
from harness.partition_positions import read
from klamm.client.consume.batch_readers import CursorReader


def test_columns_have_the_records_up_to_any_damage() -> None:
    from klamm.tables.raw import from_lists
    from klamm.tables.raw_reader import RawReader

    reader, rows = RawReader(), []
    for seed in range(300):
        data = generated(Random(seed), is_damaged=seed % 3 == 0)
        records, failed = read(CursorReader(), data, seed % 2)
        assert read(reader, data, seed % 2)[1] == failed
        rows += [(each.partition, each.offset, each.timestamp, each.key, each.headers, each.value) for each in records]
    columns = reader.record_batch()
    columns.validate(full=True)
    assert columns.equals(from_lists(*zip(*rows, strict=True)))
    assert columns["_timestamp"].null_count == sum(row[2] == -1 for row in rows) > 0
