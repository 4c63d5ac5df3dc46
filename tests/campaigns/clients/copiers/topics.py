"""The topics of the copiers, and what a copy looks like. Copier.java writes the same."""

from collections.abc import Mapping
from typing import Final

from campaigns.history.copying import COPIES

INPUT: Final = "originals"
OUTPUT: Final = "copies"
INPUT_PARTITIONS: Final = 3
OUTPUT_PARTITIONS: Final = 4
TOPICS: Final[Mapping[str, int]] = {INPUT: INPUT_PARTITIONS, OUTPUT: OUTPUT_PARTITIONS}


def places(partition: int) -> list[int]:
    """The partitions of the output to which a partition of the input is copied. They are always the same, so that each
    keeps the order of the input; and they are few, so that some transactions can go on while others wait for a leader.
    """
    return [(partition + number) % OUTPUT_PARTITIONS for number in range(COPIES)]


def copy_of(transaction: str, partition: int, offset: int) -> bytes:
    """The value of a copy."""
    return f"{transaction} {partition} {offset}".encode()


def read_copy(value: bytes) -> tuple[str, int, int]:
    """Transaction, partition and offset of `copy_of`."""
    transaction, partition, offset = value.decode().split()
    return transaction, int(partition), int(offset)
