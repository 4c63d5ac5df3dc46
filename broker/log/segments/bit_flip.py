"""Tells a batch with a flipped bit from one that a power failure has left half written. Pure.

A power failure loses whole sectors. If one bit explains a wrong CRC, all sectors of the batch have reached the disk.
"""

from typing import Final

from crc32c import crc32c

from ....proto.records.batch import HEADER_SIZE, parse_header

BATCH_BYTES_MAX: Final = 16 << 20
"""For longer batches the search takes seconds, and too often finds a bit by chance."""
_CRC_START: Final = 21
_POLYNOMIAL: Final = 0x82F63B78


def _byte_before(register: int) -> int:
    """Runs the CRC-32C register back by one byte of zeros."""
    for _ in range(8):
        register = ((register ^ _POLYNOMIAL) << 1 | 1) if register >> 31 else register << 1
    return register


_BACKWARDS: Final = [_byte_before(top << 24) for top in range(256)]


def is_same_crc(actual: int, noted: int) -> bool:
    """Returns True if both can be the CRC of one batch.

    A bit may have been flipped when it was noted, and repaired since.
    """
    return (actual ^ noted).bit_count() <= 1


def has_flipped_bit(batch: bytes, offsets: range | None = None) -> bool:
    """Returns True if these bytes are one intact batch, but for a field outside its CRC or for one bit under it.

    `offsets` are those that it must have, if they are known.
    """
    if len(batch) < HEADER_SIZE:
        return False
    header = parse_header(batch)
    syndrome = crc32c(memoryview(batch)[_CRC_START:]) ^ header.crc
    if offsets is not None and (header.base_offset ^ offsets.start).bit_count() > (0 if syndrome else 1):
        return False
    if not syndrome and offsets is not None and header.last_offset_delta + 1 != len(offsets):
        return False
    if not syndrome:
        return any(batch[8:_CRC_START])  # the length, at least, of a header that was written
    if header.size_bytes != len(batch):
        return False
    if syndrome.bit_count() == 1:  # in the CRC itself
        return True
    # The CRC is linear: the difference, run backwards, becomes the flipped bit at the byte that has it.
    for position in range(len(batch) - 1, _CRC_START - 1, -1):
        syndrome = (syndrome << 8 & 0xFFFFFFFF) ^ _BACKWARDS[syndrome >> 24]
        if syndrome < 256 and syndrome.bit_count() == 1:
            return batch[position] != 0  # a lost sector reads as zeros, and may have held just this bit
    return False
