"""Fetches under read_committed count what becomes stable, and nothing else."""

from random import Random

from klamm.broker.replication.purgatory import WaitingFetch
from klamm.broker.replication.transactions.stable_fetches import SURELY_ENOUGH_BYTES, StableFetches
from klamm.proto.identifiers import Offset


def end(offset: int, size_bytes: int = 100) -> tuple[Offset, int]:
    return Offset(offset), size_bytes


def advance(fetches: StableFetches, high_watermark: int, stable: int, *batches: tuple[Offset, int]) -> int:
    """Returns how many bytes the waiting fetches count."""
    before = fetches.queue.committed_bytes
    fetches.advance(Offset(high_watermark), Offset(stable), batches)
    return fetches.queue.committed_bytes - before


def test_what_is_committed_behind_an_open_transaction_counts_when_that_ends() -> None:
    fetches = StableFetches(Offset(10), Offset(10))
    assert advance(fetches, 11, 11, end(11), end(12)) == 100
    assert advance(fetches, 14, 12, end(12, 1), end(13, 20), end(14, 300)) == 1
    assert advance(fetches, 15, 12, end(15, 4_000)) == 0
    assert advance(fetches, 16, 14, end(16, 50_000)) == 320
    assert advance(fetches, 17, 17, end(17, 600_000)) == 654_000


def test_batches_from_before_the_first_fetch_are_surely_enough() -> None:
    fetches = StableFetches(Offset(3), Offset(9))
    assert advance(fetches, 10, 3, end(10)) == 0
    assert advance(fetches, 11, 5, end(11)) == SURELY_ENOUGH_BYTES  # a part of them
    assert advance(fetches, 12, 7, end(12)) == SURELY_ENOUGH_BYTES  # another part: another transaction has ended
    assert advance(fetches, 13, 7, end(13)) == 0
    assert advance(fetches, 14, 14, end(14)) == SURELY_ENOUGH_BYTES + 500


def test_a_long_transaction_takes_little_memory_and_nothing_is_lost() -> None:
    random, fetches = Random(1), StableFetches(Offset(0), Offset(0))
    sizes = [random.randint(1, 1_000) for _ in range(5_000)]
    for number, size in enumerate(sizes, 1):
        assert advance(fetches, number, 0, end(number, size)) == 0
    assert len(fetches._hidden) <= 1_000
    assert advance(fetches, 5_001, 3_000, end(5_001, 1)) >= sum(sizes[:3_000])
    assert advance(fetches, 5_002, 5_002, end(5_002, 1)) >= sum(sizes[3_000:]) + 2
    assert not fetches._hidden


def test_a_fetch_waits_for_its_bytes() -> None:
    fetches, finished = StableFetches(Offset(0), Offset(0)), list[WaitingFetch]()
    waiting = WaitingFetch(150, finished.append)
    waiting.wait_on(fetches.queue)
    advance(fetches, 1, 1, end(1))
    advance(fetches, 2, 1, end(2))
    assert not finished
    advance(fetches, 3, 3, end(3))
    assert finished == [waiting]
