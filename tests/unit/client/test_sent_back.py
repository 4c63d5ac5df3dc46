"""Dead letters that are sent back or discarded one by one."""

from klamm.client import OffsetAndMetadata
from klamm.client.sent_back import Progress


def test_single_dead_letters_leave_the_others_open_and_survive_a_commit():
    progress = Progress(3, {0, 1})
    for offset in (1, 5):
        progress.note_single(offset)
    for offset in (0, 2, 5, 7):
        progress.discard(offset)
    assert Progress.of(progress.to_commit()) == progress == Progress(3, set(), {5}, {0, 7})
    assert [offset for offset in range(9) if progress.is_sent_back(offset)] == [1, 2, 5]
    assert (progress.count_open(0, 9), progress.count_open(6, 9)) == (4, 2)


def test_a_run_in_turn_takes_in_the_single_ones_that_it_passes():
    progress = Progress(0, ahead={1, 4}, discarded={0})
    progress.note(1, is_sent=False)  # a second attempt, with --again
    progress.note(2, is_sent=True)
    assert progress == Progress(3, set(), {4}, {0})
    progress.forget_before(5)
    assert progress.to_commit() == OffsetAndMetadata(3)


def test_metadata_with_only_skipped_offsets_is_read():
    assert Progress.of(OffsetAndMetadata(5, "skipped:eJwzVDACAAEIAIQ=")) == Progress(5, {1, 3})
