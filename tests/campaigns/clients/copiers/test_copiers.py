"""What a copier has asked for is known whenever it is killed, and its copies say what they were made from."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from campaigns.clients.copiers.copy_journal import CopyJournal, read_copy_journal
from campaigns.clients.copiers.readers import END, Reader
from campaigns.clients.copiers.topics import INPUT_PARTITIONS, OUTPUT_PARTITIONS, copy_of, places, read_copy
from campaigns.history.copying import COPIES, CopiesRead, Copy, Ending, Source, Transaction
from campaigns.history.history import Outcome

GONE_NS = 1 << 62


def read(path: Path) -> list[Transaction]:
    return list(read_copy_journal(path, GONE_NS, 9))


@pytest.fixture
def journal(tmp_path: Path) -> Iterator[CopyJournal]:
    with closing(CopyJournal(tmp_path / "j", "copier.3")) as made:
        yield made


def test_transactions_and_how_they_ended(tmp_path: Path, journal: CopyJournal) -> None:
    endings: list[tuple[Ending, bool]] = [
        (Ending.COMMITTED, True),
        (Ending.ABORTED, False),
        (Ending.UNKNOWN, True),
        (Ending.FAILED, True),
        (Ending.FENCED, True),
    ]
    for ending, commits in endings:
        name = journal.opens()
        journal.asks(name, {2: (5, 7), 0: (1, 4)}, commits=commits)
        journal.ended(name, ending, f"{ending}\nwith words")
    found = read(tmp_path / "j")
    assert [(one.name, one.outcome) for one in found] == [
        ("copier.3.1", "ok"),
        ("copier.3.2", "failed"),
        ("copier.3.3", "unknown"),
        ("copier.3.4", "failed"),
        ("copier.3.5", "unknown"),  # it may have been committed before another took over
    ]
    assert [one.ending for one in found] == [ending for ending, _ in endings]
    assert {one.sources for one in found} == {(Source(9, 1, 4), Source(11, 5, 7))}
    assert found[2].error == "unknown with words" and found[2].group == "copier"
    times = [time_ns for one in found for time_ns in (one.opened_ns, one.asked_ns, one.ended_ns)]
    assert times == sorted(times) and times[-1] < GONE_NS


@pytest.mark.parametrize(
    ("commits", "outcome", "ending"),
    [(None, "failed", Ending.LEFT_OPEN), (True, "unknown", Ending.UNKNOWN), (False, "failed", Ending.ABORTED)],
)
def test_a_copier_that_was_killed_before_it_got_the_outcome(
    tmp_path: Path, journal: CopyJournal, commits: bool | None, outcome: Outcome, ending: Ending
) -> None:
    name = journal.opens()
    if commits is not None:
        journal.asks(name, {0: (1, 4)}, commits=commits)
    (found,) = read(tmp_path / "j")
    assert (found.outcome, found.ending, found.ended_ns) == (outcome, ending, GONE_NS)


@pytest.mark.parametrize(("milliseconds", "ending"), [(9_999, Ending.FENCED), (10_000, Ending.TIMED_OUT)])
def test_one_that_failed_after_its_time_has_timed_out(tmp_path: Path, milliseconds: int, ending: Ending) -> None:
    lines = f"open copier.3.1 0 \nended copier.3.1 {milliseconds * 1_000_000} fenced by another\n"
    (tmp_path / "j").write_text(lines)
    (found,) = read(tmp_path / "j")
    assert (found.outcome, found.ending, found.sources) == ("failed", ending, ())


def test_an_abort_of_which_nothing_is_known_is_no_commit(tmp_path: Path, journal: CopyJournal) -> None:
    name = journal.opens()
    journal.asks(name, {0: (1, 4)}, commits=False)
    journal.ended(name, Ending.UNKNOWN, "timed out")
    assert [one.outcome for one in read(tmp_path / "j")] == ["failed"]


def test_a_line_that_a_kill_truncated_is_ignored(tmp_path: Path, journal: CopyJournal) -> None:
    journal.asks(journal.opens(), {0: (1, 4)}, commits=True)
    text = (tmp_path / "j").read_text()
    opened = text.index("\n") + 1
    for end in range(len(text)):
        (tmp_path / "cut").write_text(text[:end])
        assert [one.ending for one in read(tmp_path / "cut")] == ([Ending.LEFT_OPEN] if end >= opened else [])


def test_a_program_that_restarted_itself_continues_its_journal(tmp_path: Path, journal: CopyJournal) -> None:
    journal.opens()
    journal.asks(journal.opens(), {0: (1, 4)}, commits=True)
    with closing(CopyJournal(tmp_path / "j", "copier.3")) as second:
        assert second.opens() == "copier.3.3"
    found = read(tmp_path / "j")
    assert [(one.name, one.ending) for one in found] == [
        ("copier.3.1", Ending.LEFT_OPEN),
        ("copier.3.2", Ending.UNKNOWN),
        ("copier.3.3", Ending.LEFT_OPEN),
    ]
    assert all(one.opened_ns <= one.asked_ns <= one.ended_ns for one in found)
    assert [one.ended_ns for one in found[:2]] == [one.opened_ns for one in found[1:]]


def test_each_partition_has_its_places() -> None:
    for partition in range(INPUT_PARTITIONS):
        assert len(set(places(partition))) == COPIES and set(places(partition)) <= set(range(OUTPUT_PARTITIONS))
    assert read_copy(copy_of("copier.3.1", 2, 17)) == ("copier.3.1", 2, 17)


class FakePolling:
    """Gives the copies of a partition and its end, then the ends of the others."""

    def __init__(self) -> None:
        self.closed = False
        first = [(2, 5, copy_of("c.1.1", 1, 17)), (2, 7, END)]
        self._polls = iter([first, [(partition, 0, END) for partition in range(OUTPUT_PARTITIONS)]])

    def poll(self) -> Iterator[tuple[int, int, bytes]]:
        return iter(next(self._polls, []))

    def close(self) -> None:
        self.closed = True


def test_a_reader_notes_all_up_to_the_ends() -> None:
    polling = FakePolling()
    reader = Reader("fake", polling, 9, 12)
    assert reader.finish(60) == [] and polling.closed
    assert list(reader.entries()) == [
        CopiesRead("fake", (Copy(14, 5, "c.1.1", 10, 17),)),
        CopiesRead("fake", (), is_last=True),
    ]
