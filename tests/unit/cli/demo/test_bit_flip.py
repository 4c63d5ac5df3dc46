"""The demo's damage is one bit, and the CRC of the batch that it names covers it."""

from pathlib import Path

from harness.keyed_logs import keyed_batch
from klamm.cli.demo.faults import flip_bit
from klamm.proto.records.batch import batches
from klamm.proto.records.codec import crc_is_right


def test_one_bit_of_the_middle_batch_changes(tmp_path: Path) -> None:
    intact = b"".join(keyed_batch([(b"key", b"value")], base_offset=offset) for offset in range(3))
    segment = tmp_path / f"{0:020}.log"
    segment.write_bytes(intact + intact[:20])  # the broker is just appending
    assert flip_bit(tmp_path).base_offset == 1
    damaged = segment.read_bytes()
    assert (int.from_bytes(intact) ^ int.from_bytes(damaged[:-20])).bit_count() == 1
    assert [crc_is_right(damaged, position, header) for position, header in batches(damaged)] == [True, False, True]
