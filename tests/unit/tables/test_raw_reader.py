"""The columns that are read with the cursor hold the same values as the records of aiokafka's codec."""

from random import Random

from harness.generated_records import generated
from harness.partition_positions import read
from harness.strange_batches import STRANGE
from klamm.client.consume.batch_readers import CodecReader


def test_columns_have_the_records_up_to_any_damage() -> None:
    from klamm.tables.raw import from_lists
    from klamm.tables.raw_reader import RawReader

    reader, rows = RawReader(), []
    for seed in range(300):
        data = generated(Random(seed), is_damaged=seed % 3 == 0)
        records, failed = read(CodecReader(), data, seed % 2)
        assert read(reader, data, seed % 2)[1] == failed
        rows += [(each.partition, each.offset, each.timestamp, each.key, each.headers, each.value) for each in records]
    columns = reader.record_batch()
    columns.validate(full=True)
    assert columns.equals(from_lists(*zip(*rows, strict=True)))
    assert columns["_timestamp"].null_count == sum(row[2] == -1 for row in rows) > 0


def test_both_readers_agree_on_batches_that_a_broker_accepts() -> None:
    from klamm.tables.raw_reader import RawReader

    for name, strange in STRANGE.items():
        if not strange.klamm_error:
            reader, data = RawReader(), strange.batch(5000)
            records, failed = read(CodecReader(), data)
            assert read(reader, data)[1] == failed == (name == "a header key that is not UTF-8")
            columns = reader.record_batch().select(["_offset", "_key", "_value"])
            found = [tuple(row.values()) for row in columns.to_pylist()]
            assert found == [(each.offset, each.key, each.value) for each in records], name
