"""Transactions, judged by what was read of their output under read_committed, and by the offsets in them.

* A transaction is read completely or not at all: all of a committed one, nothing of an aborted one.
* Each record of the input is copied by one committed transaction, and copies of a partition keep its order.
* A group has committed the offsets of just those records.
* All readers get the same, whenever they read: nobody has seen a record that was aborted later.
* When the copiers are gone and the time-outs are over, no transaction is open, and none holds back readers.

The last reader that reached the end defines what the output holds, and the others are compared with it. An anomaly of
a transaction is reported once: its records are not also counted as lost or duplicated.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from campaigns.history.copying import COPIES, CopiesRead, Copy, CopyEntry, Transaction, TransactionsLeft, group_of
from campaigns.history.findings import AnomalyName, Findings
from campaigns.history.history import Operation

type Source = tuple[str, int, int]
"""A record of the input as one group sees it: the group, partition and offset."""


@dataclass(slots=True)
class _Reader:
    """What one reader got, in its order."""

    name: str
    is_done: bool = False
    copies: dict[int, list[Copy]] = field(default_factory=dict)  # by partition of the output
    entries: dict[int, list[int]] = field(default_factory=dict)  # the same, the numbers of the entries


class Transactions:
    def __init__(self, findings: Findings) -> None:
        self._findings = findings
        self._asked: dict[str, tuple[int, Transaction]] = {}  # by name: the entry and what it says
        self._readers: dict[str, _Reader] = {}
        self._committed: dict[str, tuple[int, Mapping[int, int]]] = {}  # by group: the entry, and offsets by partition
        self._left: tuple[int, TransactionsLeft] | None = None
        self._entry_of: dict[tuple[int, int], int] = {}  # by partition and offset: where a copy was read
        self._blamed: set[Source] = set()  # records that are already part of an anomaly

    def see(self, number: int, entry: CopyEntry) -> None:
        match entry:
            case Transaction():
                self._asked[entry.name] = (number, entry)
            case CopiesRead():
                reader = self._readers.setdefault(entry.reader, _Reader(entry.reader))
                reader.is_done = reader.is_done or entry.is_last
                for copy in entry.copies:
                    reader.copies.setdefault(copy.partition, []).append(copy)
                    reader.entries.setdefault(copy.partition, []).append(number)
            case TransactionsLeft():
                self._left = (number, entry)

    def see_committed(self, number: int, operation: Operation) -> None:
        """A `final-committed`: what a coordinator reported after all clients had stopped."""
        if operation.outcome == "ok" and operation.group is not None:
            offsets = {position.partition: position.offset or 0 for position in operation.positions}
            self._committed[operation.group] = (number, offsets)

    def all(self) -> Iterator[Transaction]:
        """Yields every transaction in the copiers' journals."""
        for _, transaction in self._asked.values():
            yield transaction

    def conclude(self) -> tuple[str, ...]:
        """Adds the anomalies. Returns descriptions of what could not be checked."""
        if not self._asked and not self._readers:
            return ()
        unchecked = []
        if self._left is None:
            unchecked.append("nobody looked for transactions that hang")
        else:
            self._judge_left(*self._left)
        done = [reader for reader in self._readers.values() if reader.is_done]
        if not done:
            return (*unchecked, "nobody read the output of transactions to its end")
        for reader in self._readers.values():
            if reader is not done[-1]:
                self._compare(reader, done[-1])
        self._judge_output(done[-1])
        groups = {transaction.group for _, transaction in self._asked.values()}
        if unknown_groups := sorted(groups - self._committed.keys()):
            unchecked.append(
                f"the offsets in transactions of {', '.join(unknown_groups)} were not asked for at the end"
            )
        return tuple(unchecked)

    # --- at the end ----------------------------------------------------------------------------------------------

    def _judge_left(self, number: int, left: TransactionsLeft) -> None:
        for name, state in left.unfinished:
            self._add(AnomalyName.HANGING_TRANSACTION, None, (number,), f"transactional id {name} is still in {state}")
        for partition, stable, high_watermark, who in left.held_back:
            description = (
                f"the last stable offset of {partition} is {stable}, its high watermark {high_watermark}: "
                f"read_committed waits for {who}"
            )
            self._add(AnomalyName.HANGING_TRANSACTION, None, (number,), description)

    # --- readers -------------------------------------------------------------------------------------------------

    def _compare(self, reader: _Reader, last: _Reader) -> None:
        """Each partition must be the same, or the beginning of it if the reader did not come to its end."""
        for partition in sorted(reader.copies.keys() | last.copies.keys()):
            got, wanted = reader.copies.get(partition, []), last.copies.get(partition, [])
            place = next((n for n, (one, other) in enumerate(zip(got, wanted, strict=False)) if one != other), None)
            if place is None:
                if len(got) == len(wanted) or (len(got) < len(wanted) and not reader.is_done):
                    continue
                place = min(len(got), len(wanted))
            self._differs(reader, last, partition, place)

    def _differs(self, reader: _Reader, last: _Reader, partition: int, place: int) -> None:
        """Reports a difference between two readers. `place` is the index of the first copies that differ."""
        got, wanted = reader.copies.get(partition, []), last.copies.get(partition, [])
        mine = got[place] if place < len(got) else None
        its = wanted[place] if place < len(wanted) else None
        entries = [one.entries[partition][place] for one, copy in ((reader, mine), (last, its)) if copy is not None]
        if mine is not None and place and mine.offset <= got[place - 1].offset:
            name, what = AnomalyName.NONMONOTONIC_POLL, f"{_said(mine)} after {_said(got[place - 1])}"
        elif mine is None or (its is not None and mine.offset > its.offset):
            name, what = AnomalyName.POLL_SKIP, f"{_said(mine)} instead of {_said(its)}"
        else:
            name, what = AnomalyName.ABORTED_READ, f"{_said(mine)}, where there is {_said(its)} in the end"
        self._add(name, partition, entries, f"reader {reader.name} got {what} (as {last.name} read it)")

    # --- the output ----------------------------------------------------------------------------------------------

    def _judge_output(self, reader: _Reader) -> None:
        copies: dict[str, list[Copy]] = {}  # by transaction
        for partition, some in reader.copies.items():
            for copy, number in zip(some, reader.entries[partition], strict=True):
                copies.setdefault(copy.transaction, []).append(copy)
                self._entry_of[partition, copy.offset] = number
        for name in sorted(copies.keys() | self._asked.keys()):
            self._judge_transaction(name, copies.get(name, []))
        copied = self._judge_duplicates(copy for some in copies.values() for copy in some)
        for partition, some in sorted(reader.copies.items()):
            self._judge_order(partition, some)
        for group in sorted({transaction.group for _, transaction in self._asked.values()} & self._committed.keys()):
            self._judge_offsets(group, copied)

    def _judge_transaction(self, name: str, copies: Sequence[Copy]) -> None:
        """Checks that either all records of the transaction were read, or none."""
        number, transaction = self._asked.get(name, (None, None))
        if transaction is None or transaction.outcome == "failed":
            if copies:
                why = "nobody asked to commit it" if transaction is None else "it was aborted"
                description = f"{len(copies)} records of transaction {name} were read, but {why}: {_listed(copies)}"
                self._blame(AnomalyName.ABORTED_READ, name, number, copies, (), description)
            return
        expected = set(_sources(transaction))
        found = Counter(source for source, _ in {(copy.source, copy.partition) for copy in copies})
        if strange := [copy for copy in copies if copy.source not in expected]:
            description = f"transaction {name} did not write what was read of it: {_listed(strange)}"
            self._blame(AnomalyName.PHANTOM_READ, name, number, strange, (), description)
        missing = sorted(source for source in expected if found[source] < COPIES)
        if not missing or (not copies and transaction.outcome == "unknown"):
            return
        lacking = f"of partition {missing[0][0]}, offset {missing[0][1]}"
        if copies:
            description = (
                f"{len(copies)} of the {COPIES * len(expected)} records of transaction {name} were read "
                f"({_outcome(transaction)}): {_listed(copies)}; the first that is missing is a copy {lacking}"
            )
            self._blame(AnomalyName.TORN_TRANSACTION, name, number, copies, expected, description)
        else:
            description = (
                f"transaction {name} was committed, and none of its {COPIES * len(expected)} records was read; "
                f"the first is a copy {lacking}"
            )
            self._blame(AnomalyName.LOST_WRITE, name, number, (), expected, description)

    def _judge_duplicates(self, copies: Iterable[Copy]) -> set[Source]:
        """Returns the records of the input that were copied."""
        by_source: dict[Source, list[Copy]] = {}
        for copy in copies:
            by_source.setdefault(_source(copy), []).append(copy)
        for source, some in sorted(by_source.items()):
            if len(some) > COPIES and source not in self._blamed:
                group, partition, offset = source
                description = f"{group} copied offset {offset} of partition {partition} more than once: {_listed(some)}"
                self._blame(AnomalyName.DUPLICATE, some[0].transaction, None, some, (), description)
        return by_source.keys() - self._blamed

    def _judge_order(self, partition: int, copies: Sequence[Copy]) -> None:
        last: dict[tuple[str, int], Copy] = {}  # by group and partition of the input
        for copy in copies:
            group, source_partition, _ = source = _source(copy)
            if source in self._blamed:
                continue
            before = last.get((group, source_partition))
            if before is not None and copy.source_offset < before.source_offset:
                entries = [self._entry_of[partition, one.offset] for one in (before, copy)]
                self._add(AnomalyName.ORDER_BROKEN, partition, entries, f"{_said(copy)} comes after {_said(before)}")
            else:
                last[group, source_partition] = copy

    def _judge_offsets(self, group: str, copied: set[Source]) -> None:
        number, committed = self._committed[group]
        offsets: dict[int, set[int]] = {partition: set() for partition in committed}
        for copier, partition, offset in copied:
            if copier == group:
                offsets.setdefault(partition, set()).add(offset)
        for partition, done in sorted(offsets.items()):
            end = committed.get(partition, 0)
            lost = [n for n in range(end) if n not in done and (group, partition, n) not in self._blamed]
            early = sorted(offset for offset in done if offset >= end)
            for some, what in ((lost, "were not copied"), (early, "were copied nevertheless")):
                if some:
                    description = (
                        f"{group} has committed offset {end} of partition {partition}; "
                        f"{len(some)} records {'before' if some is lost else 'from'} it {what}, "
                        f"the first at offset {some[0]}"
                    )
                    self._add(AnomalyName.OFFSETS_APART, partition, (number,), description)

    # --- findings ------------------------------------------------------------------------------------------------

    def _blame(
        self,
        anomaly: AnomalyName,
        transaction: str,
        number: int | None,
        copies: Sequence[Copy],
        sources: Iterable[tuple[int, int]],
        description: str,
    ) -> None:
        """Reports an anomaly of a transaction, and excludes its records from all further checks."""
        group = group_of(transaction)
        self._blamed.update(_source(copy) for copy in copies)
        self._blamed.update((group, *source) for source in sources)
        entries = [] if number is None else [number]
        entries += [self._entry_of[copy.partition, copy.offset] for copy in copies]
        self._add(anomaly, copies[0].partition if copies else None, entries, description)

    def _add(self, name: AnomalyName, partition: int | None, entries: Iterable[int], description: str) -> None:
        self._findings.add(name, partition, tuple(entries), description)


def _source(copy: Copy) -> Source:
    return group_of(copy.transaction), *copy.source


def _sources(transaction: Transaction) -> Iterator[tuple[int, int]]:
    for partition, begin, end in transaction.sources:
        for offset in range(begin, end):
            yield partition, offset


def _outcome(transaction: Transaction) -> str:
    descriptions = {"ok": "the copier was told that it is committed", "unknown": "the copier was not told how it ended"}
    return descriptions[transaction.outcome]


def _said(copy: Copy | None) -> str:
    if copy is None:
        return "nothing more"
    return (
        f"offset {copy.offset} with a copy of partition {copy.source_partition}, offset {copy.source_offset}, "
        f"by transaction {copy.transaction}"
    )


def _listed(copies: Sequence[Copy], shown_max: int = 4) -> str:
    """Lists the first copies, by partition and offset."""
    words = [
        f"partition {copy.partition} at {copy.offset} ({copy.transaction} from {copy.source_partition} at "
        f"{copy.source_offset})"
        for copy in sorted(copies)[:shown_max]
    ]
    return ", ".join([*words, "..."] if len(copies) > shown_max else words)
