"""Counts how transactions ended during each kind of fault, which shows what a run has tested. Pure."""

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Final

from campaigns.history.copying import Ending, Transaction
from campaigns.history.history import Fault

ALL: Final = "all"


def endings_by_fault(transactions: Iterable[Transaction], faults: Sequence[Fault]) -> dict[str, Counter[Ending]]:
    """By kind of fault: the transactions that were open while one of that kind lasted. Under `ALL`: all there were."""
    counts: dict[str, Counter[Ending]] = {}
    for transaction in transactions:
        kinds = {
            fault.kind
            for fault in faults
            if fault.began_ns <= transaction.ended_ns
            and (fault.ended_ns is None or fault.ended_ns >= transaction.opened_ns)
        }
        for kind in (*kinds, ALL):
            counts.setdefault(kind, Counter())[transaction.ending] += 1
    return counts
