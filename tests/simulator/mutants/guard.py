"""Mutants of what keeps a follower from deleting committed records (rule 36)."""

from typing import Final

from klamm.broker.log.folder.set_aside import SetAsideFolders
from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.replication import guard
from klamm.broker.replication.guard import ReplicaGuard
from simulator.mutants.mutant import LIVENESS, Mutant, rewrite

MUTANTS: Final = (
    Mutant(
        "unclean_election_sets_nothing_aside",
        "After an unclean election, a follower truncates committed records without a copy.",
        "Rule 36: the operator has chosen a leader, and not asked to destroy the other logs.",
        (36,),
        (rewrite(guard, "guard_truncation", ("if copy_from < end and not", "if False and not")),),
        prefer=("unclean",),
    ),
    Mutant(
        "set_aside_not_synced",
        "A follower truncates its log before the copy of the records is on disk.",
        "Rule 36: a power failure then takes both.",
        (36,),
        (rewrite(SetAsideFolders, "_write", ("await asyncio.to_thread(sync_file, file_system, target)", "pass")),),
        prefer=("unclean",),
    ),
    Mutant(
        "unclean_election_overrules_nobody",
        "A follower refuses to truncate committed records even after an unclean election that was asked for.",
        "Rule 36: it never follows again.",
        (LIVENESS, 33, 44),
        (rewrite(ReplicaGuard, "_is_overruled", ("known_epoch < self._unclean_epoch", "False")),),
        prefer=("unclean",),
    ),
    Mutant(
        "retention_not_explained",
        "A leader does not note why its log start has moved.",
        "Rule 36: its followers take the deletion for a loss, and raise a false alarm.",
        (44, 33, LIVENESS),
        (rewrite(PartitionLog, "advance_log_start_to", ("self.start.explain(offset)", "pass")),),
        prefer=("topics",),
    ),
)
