"""Who is right if the epoch checkpoint and the batches disagree (rule 40)."""

import pytest
from klamm.broker.log.formats.epoch_cache import EpochCache, EpochEntry
from klamm.broker.log.recovery.epoch_recovery import EpochRun, EpochVerdict, decide_epochs, epochs_of

type Pairs = list[tuple[int, int]]


def decided(
    batches: Pairs, checkpoint: Pairs | None, latest: tuple[int, int] | None = None, unsynced_from: int | None = None
) -> EpochVerdict:
    """`batches` has the epoch and the number of batches of each run. Each batch has one record."""
    runs, offset = [], 0
    for epoch, count in batches:
        runs.append(EpochRun(epoch, offset, offset, offset + count, 0, offset, count))
        offset += count
    cache = None if checkpoint is None else EpochCache(map(EpochEntry._make, checkpoint))
    return decide_epochs(runs, cache, None if latest is None else EpochEntry._make(latest), unsynced_from)


@pytest.mark.rules("40")
@pytest.mark.parametrize(
    "checkpoint",
    [None, [(1, 0), (4, 5)], [(0, 0), (6, 5)], [(0, 0), (4, 7)], [(0, 0)]],
    ids=["missing", "first epoch", "last epoch", "offset", "older"],
)
def test_the_batches_win_over_the_checkpoint(checkpoint: Pairs | None) -> None:
    verdict = decided([(0, 5), (4, 2), (4, 3)], checkpoint)
    assert (verdict.cache.entries, verdict.is_rebuilt) == (((0, 0), (4, 5)), True)
    assert (list(verdict.restamped), verdict.truncate_at, verdict.doubt_from) == ([], None, None)


def test_one_batch_wins_where_the_checkpoint_only_moves_the_start_of_an_epoch() -> None:
    verdict = decided([(0, 4), (1, 1), (1, 5)], [(0, 0), (1, 5)])
    assert (verdict.cache.entries, list(verdict.restamped)) == (((0, 0), (1, 4)), [])


@pytest.mark.rules("40")
@pytest.mark.parametrize("checkpoint", [None, [(2, 0)]])
@pytest.mark.parametrize("epoch", [0, 3, 2 + 2**20])
def test_one_batch_that_is_out_of_order_gets_the_epoch_of_its_neighbours(checkpoint: Pairs | None, epoch: int) -> None:
    verdict = decided([(2, 4), (epoch, 1), (2, 5)], checkpoint)
    assert verdict.cache.entries == ((2, 0),)
    assert [(run.base_offset, run.epoch) for run in verdict.restamped] == [(4, 2)]


def test_a_last_batch_in_doubt_gets_the_lower_epoch_unless_the_folder_knows_the_higher_one() -> None:
    verdict = decided([(2, 4), (3, 1)], [(2, 0)])
    assert (verdict.cache.entries, verdict.doubt_from) == (((2, 0),), 4)
    verdict = decided([(2, 4), (3, 1)], [(2, 0)], latest=(3, 4))
    assert (verdict.cache.entries, verdict.doubt_from) == (((2, 0), (3, 4)), None)


@pytest.mark.rules("18")
@pytest.mark.parametrize("checkpoint", [[(1, 0), (2, 4)], [(1, 0)]], ids=["new checkpoint", "old checkpoint"])
@pytest.mark.parametrize("latest", [None, (2, 4)])
def test_old_batches_that_a_power_failure_has_mixed_with_new_ones_end_the_log(
    checkpoint: Pairs, latest: tuple[int, int] | None
) -> None:
    """The log was truncated to 4, and epoch 2 has written from there on."""
    verdict = decided([(1, 4), (1, 1), (2, 3)], checkpoint, latest, unsynced_from=2)
    assert verdict.truncate_at is not None and verdict.truncate_at.base_offset == (4 if len(checkpoint) == 2 else 5)


@pytest.mark.rules("40")
def test_unsynced_batches_win_if_the_folder_knows_their_epoch() -> None:
    verdict = decided([(0, 9)], [(1, 0)], latest=(0, 0), unsynced_from=0)
    assert (verdict.cache.entries, verdict.truncate_at) == (((0, 0),), None)


@pytest.mark.rules("39")
@pytest.mark.parametrize("after", [5, 9], ids=["damaged batches", "a missing segment"])
@pytest.mark.parametrize(
    ("headers", "entries"),
    [
        ([], ((0, 0), (4, 5))),
        ([(0, 5, 7), (2, 7, 9)], ((0, 0), (2, 7), (4, 9))),
        ([(0, 5, 7)], ((0, 0), (4, 7))),
        ([(0, 7, 9)], ((0, 0), (4, 5))),
        ([(5, 5, 9)], ((0, 0), (4, 5))),
        ([(0, 5, 10)], ((0, 0), (4, 5))),
    ],
    ids=["none", "all", "the first", "not the first", "too new", "too long"],
)
def test_an_epoch_reaches_into_damage_only_as_far_as_headers_say(
    after: int, headers: list[tuple[int, int, int]], entries: Pairs
) -> None:
    damaged = [EpochRun(epoch, first, first, end) for epoch, first, end in headers]
    assert epochs_of([EpochRun(0, 0, 0, 5), EpochRun(4, after, 9, 12)], None, damaged).entries == entries
