"""Anomalies of transactions, each in a history that shows nothing else. Partition 0 is copied to partitions 1 and 2."""

from collections.abc import Sequence

import pytest

from campaigns.history.by_hand import HandMade, assert_fine, only
from campaigns.history.checker import check
from campaigns.history.copying import CopiesRead, Copy, Ending, Source, Transaction, TransactionsLeft
from campaigns.history.findings import AnomalyName
from campaigns.history.history import Outcome

FIRST, SECOND = "g.1.1", "g.1.2"


def copies(name: str, begin: int, end: int, at: int | None = None) -> list[Copy]:
    """All that a transaction writes when it copies these offsets; it begins at offset `at` in both partitions."""
    shift = 0 if at is None else at - begin
    return [Copy(partition, offset + shift, name, 0, offset) for partition in (1, 2) for offset in range(begin, end)]


class Copied(HandMade):
    """A history of one copier, whose group is g."""

    def transaction(self, name: str, begin: int, end: int, outcome: Outcome = "ok") -> int:
        ending = {"ok": Ending.COMMITTED, "failed": Ending.FAILED, "unknown": Ending.UNKNOWN}[outcome]
        self.entries.append(Transaction(name, 1, 1, 2, outcome, ending, (Source(0, begin, end),)))
        return len(self.entries) - 1

    def read(self, some: Sequence[Copy], *, reader: str = "last", is_last: bool = True) -> int:
        self.entries.append(CopiesRead(reader, tuple(some), is_last))
        return len(self.entries) - 1

    def ended(self, committed: int, left: TransactionsLeft | None = None) -> Copied:
        """What the group has committed at the end, and which transactions had not ended."""
        self.commit(1, committed)
        self.final_committed(committed)
        self.entries.append(left or TransactionsLeft())
        return self


def test_transactions_that_were_read_as_a_whole_or_not_at_all() -> None:
    history = Copied()
    history.transaction(FIRST, 0, 2)
    history.transaction(SECOND, 2, 4, "failed")
    history.transaction("g.1.3", 2, 4, "unknown")
    history.transaction("g.2.1", 2, 3, "unknown")
    history.transaction("g.2.2", 3, 5)
    written = copies(FIRST, 0, 2) + copies("g.2.1", 2, 3) + copies("g.2.2", 3, 5)
    history.read(written[:3], reader="early", is_last=False)
    history.read(written)
    assert_fine(history.ended(5))


class TestOneTransaction:
    def test_an_aborted_one_that_was_read(self) -> None:
        history = Copied()
        asked = history.transaction(FIRST, 0, 2, "failed")
        read = history.read(copies(FIRST, 0, 2))
        anomaly = only(history.ended(0), AnomalyName.ABORTED_READ)
        assert anomaly.entries == (asked, read)
        assert "4 records of transaction g.1.1 were read, but it was aborted: partition 1 at 0" in anomaly.description

    def test_one_that_nobody_asked_to_commit(self) -> None:
        history = Copied()
        history.transaction(FIRST, 0, 2)
        history.read(copies(FIRST, 0, 2) + copies(SECOND, 2, 3))
        assert "nobody asked to commit it" in only(history.ended(2), AnomalyName.ABORTED_READ).description

    def test_a_committed_one_of_which_nothing_was_read(self) -> None:
        history = Copied()
        history.transaction(FIRST, 0, 2)
        lost = history.transaction(SECOND, 2, 4)
        history.read(copies(FIRST, 0, 2))
        anomaly = only(history.ended(4), AnomalyName.LOST_WRITE)
        assert anomaly.entries == (lost,)
        assert "none of its 4 records was read; the first is a copy of partition 0, offset 2" in anomaly.description

    @pytest.mark.parametrize("outcome", ["ok", "unknown"])
    @pytest.mark.parametrize("missing", [range(2), range(2, 4), range(3, 4)], ids=["one", "other", "last"])
    def test_one_that_was_read_in_part(self, outcome: Outcome, missing: range) -> None:
        """Of one partition everything is missing, or of the other, or one record."""
        history = Copied()
        asked = history.transaction(FIRST, 0, 2, outcome)
        read = history.read([copy for place, copy in enumerate(copies(FIRST, 0, 2)) if place not in missing])
        anomaly = only(history.ended(2), AnomalyName.TORN_TRANSACTION)
        assert anomaly.entries == (asked, read)
        assert f"{4 - len(missing)} of the 4 records of transaction g.1.1 were read" in anomaly.description

    def test_one_that_holds_what_it_did_not_write(self) -> None:
        history = Copied()
        history.transaction(FIRST, 0, 2)
        history.read([*copies(FIRST, 0, 2), Copy(1, 7, FIRST, 0, 9)])
        assert "partition 1 at 7 (g.1.1 from 0 at 9)" in only(history.ended(2), AnomalyName.PHANTOM_READ).description


class TestSeveralTransactions:
    def test_a_record_that_two_have_copied(self) -> None:
        history = Copied()
        history.transaction(FIRST, 0, 2, "unknown")
        history.transaction("g.2.1", 1, 3)
        history.read(copies(FIRST, 0, 2) + copies("g.2.1", 1, 3, at=2))
        anomaly = only(history.ended(3), AnomalyName.DUPLICATE)
        assert "g copied offset 1 of partition 0 more than once" in anomaly.description
        assert FIRST in anomaly.description and "g.2.1" in anomaly.description

    def test_a_record_that_one_has_written_twice(self) -> None:
        history = Copied()
        history.transaction(FIRST, 0, 2)
        history.read([*copies(FIRST, 0, 2), Copy(2, 2, FIRST, 0, 1)])
        only(history.ended(2), AnomalyName.DUPLICATE)

    def test_copies_in_another_order_than_their_sources(self) -> None:
        history = Copied()
        history.transaction(FIRST, 0, 1)
        history.transaction(SECOND, 1, 2)
        first, second = copies(FIRST, 0, 1), copies(SECOND, 1, 2)
        history.read([first[0], second[0], Copy(2, 0, SECOND, 0, 1), Copy(2, 1, FIRST, 0, 0)])
        anomaly = only(history.ended(2), AnomalyName.ORDER_BROKEN)
        assert anomaly.partition == 2
        assert "offset 1 with a copy of partition 0, offset 0, by transaction g.1.1 comes after" in anomaly.description

    def test_groups_copy_the_same_records_beside_one_another(self) -> None:
        history = Copied()
        history.transaction(FIRST, 0, 2)
        history.transaction("h.1.1", 0, 2)
        history.read(copies(FIRST, 0, 2) + copies("h.1.1", 0, 2, at=2))
        assert_fine(history.ended(2))
        words = "the offsets in transactions of h were not asked for at the end"
        assert words in check(history.entries).unchecked


class TestOffsets:
    @pytest.mark.parametrize(
        ("committed", "words"), [(3, "1 records before it were not copied"), (1, "1 records from it were copied")]
    )
    def test_an_offset_that_is_not_where_the_copies_end(self, committed: int, words: str) -> None:
        history = Copied()
        history.transaction(FIRST, 0, 2)
        history.read(copies(FIRST, 0, 2))
        assert words in only(history.ended(committed), AnomalyName.OFFSETS_APART).description

    def test_an_offset_without_the_records_of_its_transaction(self) -> None:
        history = Copied()
        history.transaction(FIRST, 0, 2)
        history.transaction(SECOND, 2, 4, "unknown")
        history.read(copies(FIRST, 0, 2))
        only(history.ended(4), AnomalyName.OFFSETS_APART)


class TestReaders:
    """What a reader got while the copiers worked is compared with what there is in the end."""

    def both(self, early: Sequence[Copy], *, is_last: bool = True) -> Copied:
        history = Copied()
        history.transaction(FIRST, 0, 3)
        history.read(early, reader="early", is_last=is_last)
        history.read(copies(FIRST, 0, 3))
        return history.ended(3)

    def test_one_that_got_a_record_that_was_aborted_later(self) -> None:
        first, *rest = copies(FIRST, 0, 3)
        anomaly = only(self.both([first, Copy(1, 1, SECOND, 0, 1), *rest[1:]]), AnomalyName.ABORTED_READ)
        assert anomaly.partition == 1 and anomaly.entries == (1, 2)
        assert "early got offset 1 with a copy of partition 0, offset 1, by transaction g.1.2" in anomaly.description

    def test_one_that_got_more_than_there_is(self) -> None:
        history = self.both([*copies(FIRST, 0, 3), Copy(2, 3, SECOND, 0, 3)])
        assert "where there is nothing more in the end" in only(history, AnomalyName.ABORTED_READ).description

    def test_one_that_passed_over_a_record(self) -> None:
        first, _, *rest = copies(FIRST, 0, 3)
        only(self.both([first, *rest], is_last=False), AnomalyName.POLL_SKIP)

    def test_one_that_ended_too_early(self) -> None:
        most = copies(FIRST, 0, 3)[:5]
        assert "got nothing more instead of" in only(self.both(most), AnomalyName.POLL_SKIP).description
        assert_fine(self.both(most, is_last=False))

    def test_one_that_went_back(self) -> None:
        some = copies(FIRST, 0, 3)
        only(self.both([*some[:2], *some[:2], *some[2:]]), AnomalyName.NONMONOTONIC_POLL)


class TestTheEnd:
    def written(self, left: TransactionsLeft) -> Copied:
        history = Copied()
        history.transaction(FIRST, 0, 2)
        history.read(copies(FIRST, 0, 2))
        return history.ended(2, left)

    def test_a_transaction_that_its_coordinator_did_not_end(self) -> None:
        history = self.written(TransactionsLeft(unfinished=(("g", "PrepareCommit"),)))
        assert "id g is still in PrepareCommit" in only(history, AnomalyName.HANGING_TRANSACTION).description

    def test_a_transaction_that_holds_back_readers(self) -> None:
        history = self.written(TransactionsLeft(held_back=(("copies-1", 5, 9, "producer 7"),)))
        description = only(history, AnomalyName.HANGING_TRANSACTION).description
        assert description == (
            "the last stable offset of copies-1 is 5, its high watermark 9: read_committed waits for producer 7"
        )

    def test_what_was_not_looked_at_is_not_taken_for_good(self) -> None:
        history = Copied()
        history.transaction(FIRST, 0, 2)
        history.read(copies(FIRST, 0, 1), is_last=False)
        assert check(history.entries).unchecked == (
            "nobody looked for transactions that hang",
            "nobody read the output of transactions to its end",
        )
