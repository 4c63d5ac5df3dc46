"""A flipped bit is told from sectors that a power failure has lost."""

from harness.record_batches import record_batch
from klamm.broker.log.segments.bit_flip import has_flipped_bit

BATCH = bytes(record_batch([b"some value", b"another one"], timestamps=1_000))


def test_every_flipped_bit_is_recognized_unless_it_leaves_a_zero_under_the_crc() -> None:
    for bit in range(8 * len(BATCH)):
        damaged = bytearray(BATCH)
        damaged[bit // 8] ^= 1 << bit % 8
        assert has_flipped_bit(bytes(damaged), range(2)) == (bit // 8 < 21 or damaged[bit // 8] != 0), bit


def test_an_intact_batch_with_other_offsets_is_the_rest_of_a_truncation() -> None:
    assert not has_flipped_bit(BATCH, range(3, 5))
    assert not has_flipped_bit(BATCH, range(3))


def test_a_batch_whose_end_is_lost_has_no_flipped_bit() -> None:
    for kept in range(len(BATCH.rstrip(b"\0"))):
        assert not has_flipped_bit(BATCH[:kept].ljust(len(BATCH), b"\0"))
        assert not has_flipped_bit(BATCH[:kept])
