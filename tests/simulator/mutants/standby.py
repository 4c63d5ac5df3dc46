"""Bugs in the copier's cuts. They are hunted in the small world of a standby."""

from typing import Final

from klamm.migration.cuts import Cuts
from klamm.migration.partition_copy import PartitionCopy
from simulator.mutants.mutant import Change, Mutant, rewrite


def _mutant(name: str, does: str, breaks: str, *changes: Change) -> Mutant:
    return Mutant(name, does, breaks, (50,), changes, world="standby")


MUTANTS: Final = (
    _mutant(
        "copier_waits_for_no_other_partition",
        "The copier moves an offset or a start as soon as its own partition has the records.",
        "Orders count as billed without their invoices.",
        rewrite(Cuts, "maybe_apply", ("if has_records and", "if")),
    ),
    _mutant(
        "copier_waits_for_no_marker",
        "The copier moves a group when the results have arrived, but their marker has not.",
        "A promotion aborts the results.",
        rewrite(Cuts, "_has_markers", ("return False", "pass")),
    ),
    _mutant(
        "jump_of_a_copy_deletes_at_once",
        "A copy that jumps to the start of its source deletes its older records.",
        "Delayed jobs leave the ladder before their topic has them.",
        rewrite(PartitionCopy, "_append", ("keep_records=old_end > 0", "keep_records=False")),
    ),
    _mutant(
        "skipped_offsets_count_as_copied",
        "A cut is applied although a delayed job has moved on before it was copied.",
        "The job is deleted from its old place, and its new one is beyond the cut.",
        rewrite(Cuts, "maybe_apply", ("self._allow_for(cut, skips)", "pass")),
    ),
)
