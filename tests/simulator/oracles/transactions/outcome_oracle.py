"""Compares what clients were told of their transactions with what is in the logs when everything is at rest.

T1   a transaction's records and offsets are all committed, or none of them
T2   only a transaction whose client asked for a commit is committed
T3   a read_committed consumer never gets a record that was aborted, nor one before its commit was asked for
T4   what was acked in a transaction that was told to be committed is there
T5   a transaction that was told to be aborted is aborted
T9   no transaction is left open
T13  a record is there once
T18  a consumer that keeps reading a partition gets every committed record, in order

The rules on reads are those of Jepsen's checker for Kafka.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from simulator.ledger import Poll, Transaction
from simulator.oracles.breach import Report
from simulator.oracles.transactions.log_view import Fate, FatedRecord


class Found(NamedTuple):
    """One place where a value, or the metadata of an offset, was found."""

    partition: str
    offset: int
    fate: Fate


type Evidence = Mapping[bytes, Sequence[Found]]
"""Where each value is, in the logs of all partitions."""


class OutcomeOracle:
    """Called when clients are gone and everything has recovered."""

    def __init__(self, report: Report) -> None:
        self._report = report

    def judge(self, transaction: Transaction, evidence: Evidence) -> None:
        """Checks one transaction. Records that may have been deleted must be left out of `transaction.sends`."""
        name = transaction.name
        acked = {send.value for send in transaction.sends if send.acked_s is not None and send.value is not None}
        wanted = {send.value for send in transaction.sends if send.value is not None}
        if transaction.offsets:
            acked.add(name.encode())
        found = {value: evidence.get(value, ()) for value in sorted({*wanted, name.encode()})}
        committed = {value: places[0] for value, places in found.items() if _has(places, Fate.COMMITTED)}
        for value, places in found.items():
            if _has(places, Fate.OPEN):
                self._report("T9", f"{name} is open for ever: {value!r} is at {places[0]}")
            if len(places) > 1 and value != name.encode():
                self._report("T13", f"{value!r} of {name} is there more than once: {places}")
        if committed and transaction.asked is not True:
            asked = "nothing" if transaction.asked is None else "an abort"
            self._report("T2", f"{name} was committed, and its client had asked for {asked}: {committed}")
        missing = sorted(value for value in acked if value not in committed)
        if committed and missing:
            self._report("T1", f"{name} is torn: {committed}, but not {missing[0]!r}, which is {found[missing[0]]}")
        elif transaction.confirmed is True and missing:
            self._report("T4", f"{name} was told to be committed, and {missing[0]!r} is {found[missing[0]]}")
        if transaction.confirmed is False and committed:
            self._report("T5", f"{name} was told to be aborted, and is committed: {committed}")

    def reads(
        self,
        name: str,
        records: Sequence[FatedRecord],
        polls: Iterable[Poll],
        sent: Mapping[bytes, Transaction],
        deleted_below: int = 0,
    ) -> None:
        """Checks what readers of committed records got of one partition, each in its order. `sent` has the transaction
        of each value. They may skip deleted records, which are back if all replicas were killed before a checkpoint."""
        fates = {record.offset: record for record in records}
        last: dict[str, int] = {}
        for poll in polls:
            record = fates.get(poll.offset)
            if record is not None and record.fate is not Fate.COMMITTED:
                self._report(
                    "T3", f"{poll.consumer} was given {poll.value!r} at offset {poll.offset} of {name}: {record.fate}"
                )
            transaction = sent.get(poll.value or b"")
            if transaction is not None and (transaction.asked_s is None or poll.at_s < transaction.asked_s):
                self._report(
                    "T3", f"{poll.consumer} was given {poll.value!r} of {name} before its commit was asked for"
                )
            before = last.get(poll.consumer)
            last[poll.consumer] = poll.offset
            if before is None:
                continue
            between = range(max(before + 1, deleted_below), poll.offset)
            skipped = [offset for offset in between if _is_committed(fates.get(offset))]
            if skipped:
                self._report(
                    "T18",
                    f"{poll.consumer} was given offset {poll.offset} of {name} after {before}, and never {skipped}",
                )


def _has(places: Sequence[Found], fate: Fate) -> bool:
    return any(place.fate is fate for place in places)


def _is_committed(record: FatedRecord | None) -> bool:
    return record is not None and record.fate is Fate.COMMITTED
