"""Planted bugs in what a broker does with damaged files when it starts (rule 40)."""

from __future__ import annotations

from typing import Final

from klamm.broker.log.producers.aborted_transactions import AbortedTransactions
from klamm.broker.log.recovery.loader import _Loader
from simulator.mutants.mutant import Mutant, rewrite

MUTANTS: Final = (
    Mutant(
        "recovery_cuts_at_damage",
        "A start cuts the log at the first damaged batch, whatever follows it, and keeps no copy.",
        "The batches after it may be the last intact copies of their records.",
        (40, 45),
        (
            rewrite(
                _Loader,
                "_ends_log",
                ("if damage.first_offset == damage.end_offset:", "if damage.end_offset:"),
                ("segment is self._segments[-1] or", "damage.end_offset > self._start or"),
            ),
            rewrite(_Loader, "_cut", ("if not is_torn and self._set_aside is not None:", "if False:")),
        ),
        damage=("segments",),
    ),
    Mutant(
        "missing_first_segment_passes",
        "A start takes a missing first segment for the work of retention.",
        "The replica has a later log start than anybody asked for, and never gets the records back.",
        (40, 45),
        (rewrite(_Loader, "_find_start", ("if start < first:", "if False:")),),
        damage=("segments",),
    ),
    Mutant(
        "transaction_index_believed",
        "A start believes a `.txnindex` without its checksum, and takes a missing one for a segment without aborts.",
        "Consumers with read_committed get aborted records.",
        (40, 45, "T3", "T18"),
        (rewrite(AbortedTransactions, "load", ("if checksum != index.checksum:", "if False:")),),
        damage=("files",),
    ),
)
