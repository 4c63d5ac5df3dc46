"""Bugs in consumer groups: lost offsets, and partitions with two owners."""

from typing import Final

from klamm.broker.coordination import loader as shard_loader
from klamm.broker.coordination.coordinator import Coordinator
from klamm.broker.coordination.replica_log import ReplicaStateLog
from klamm.broker.groups.classic.group import ClassicGroup
from klamm.broker.groups.classic.rebalance import Rebalance
from klamm.broker.groups.coordinator import GroupCoordinator
from simulator.mutants.mutant import Mutant, rewrite

MUTANTS: Final = (
    Mutant(
        "commit_acked_before_replicated",
        "An offset commit is acknowledged when it is in the coordinator's own log.",
        "Rule 21",
        (21,),
        (rewrite(ReplicaStateLog, "append", ("if future.done():\n", "if True:\n")),),
    ),
    Mutant(
        "commit_without_leader_epoch",
        "A coordinator continues while its broker leads the partition, even if the leader epoch has changed.",
        "Rule 21: it misses commits that another coordinator has accepted in between.",
        (21, 22),
        (
            rewrite(ReplicaStateLog, "_led", ("or replica.leader_epoch != self._leader_epoch", "")),
            rewrite(
                ReplicaStateLog,
                "append",
                ("current_leader_epoch=self._leader_epoch", "current_leader_epoch=None"),
            ),
            rewrite(Coordinator, "_leads", (" and partition.leader_epoch == shard.log.leader_epoch", "")),
        ),
        prefer=("disks",),
    ),
    Mutant(
        "coordinator_does_not_load",
        "A new coordinator starts without reading the log.",
        "Rule 21",
        (21, 22),
        (
            rewrite(
                shard_loader,
                "_read",
                ("for record in piece:", "for record in ():"),
            ),
        ),
        prefer=("kills",),
    ),
    Mutant(
        "coordinator_shows_what_may_be_lost",
        "A new coordinator serves its log before all in-sync replicas have it.",
        "Rule 21: a returned offset can change afterwards.",
        (21,),
        (
            rewrite(
                shard_loader,
                "_committed",
                ("error = await shard.log.committed(end_offset, _COMMIT_WAIT_MS)", "error = ErrorCode.NONE"),
            ),
        ),
    ),
    Mutant(
        "deposed_coordinator_tells_offsets",
        "A coordinator returns committed offsets without checking that it has not been replaced.",
        "Rule 21: its successor may have acknowledged later ones.",
        (21,),
        (rewrite(GroupCoordinator, "fetch_offsets", ("not await shard.log.still_leads() or ", "")),),
        prefer=("network", "pauses"),
    ),
    Mutant(
        "old_generation_accepted",
        "A member of an earlier generation can sync, send heartbeats and commit.",
        "Rule 22, and rule 21 for the current generation.",
        (21, 22),
        (
            rewrite(ClassicGroup, "_check_member", ("request.generation_id == rebalance.generation_id", "True")),
            rewrite(ClassicGroup, "check_offset_commit", ("generation_id != rebalance.generation_id", "False")),
        ),
        prefer=("clients",),
    ),
    Mutant(
        "second_assignment_accepted",
        "A second assignment replaces the first one in the same generation.",
        "Rule 22",
        (22,),
        (rewrite(Rebalance, "take_assignment", ("if self._assigned_generation == self.generation_id:", "if False:")),),
        prefer=("clients",),
    ),
)
