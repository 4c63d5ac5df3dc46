"""Bugs in the appends to a topic that is a copy. They are hunted in the worlds of copies."""

from typing import Final

from klamm.broker.replication import copies
from klamm.broker.replication.retention.loop import Retention
from simulator.mutants.mutant import Change, Mutant, rewrite

_AS_PROMOTED: Final = '__import__("dataclasses").replace(partition.config, klamm_copy_of="")'


def _mutant(name: str, does: str, breaks: str, *changes: Change, world: str = "copies") -> Mutant:
    return Mutant(name, does, breaks, (48,), changes, world=world)


MUTANTS: Final = (
    _mutant(
        "end_of_a_copy_is_not_committed",
        "The leader of a copy returns the end of its log without waiting for the followers.",
        "The copier takes records for copied that the next leader lacks.",
        rewrite(copies, "_committed_end", ("leader.state.high_watermark < end_offset", "False")),
    ),
    _mutant(
        "jump_leaves_transactions_open",
        "A copy jumps to the start of its source, and keeps the transactions whose markers it has missed.",
        "Consumers with read_committed wait for ever.",
        rewrite(copies, "_jump", ("entry.transaction_start is not None", "False")),
    ),
    _mutant(
        "tiered_copy_has_retention",
        "The leader of a tiered copy applies its retention to the bucket.",
        "The copy lacks records that its source still has.",
        rewrite(Retention, "start_of_tiers", ("of_partition(partition.config)", f"of_partition({_AS_PROMOTED})")),
        world="tiered_copies",
    ),
)
