"""Bugs in the restore points of a cluster's backup, and in `klamm restore` from a bucket."""

from typing import Final

from klamm.broker.cuts.leader import LeaderCuts
from klamm.broker.tiering import restored_logs
from klamm.broker.tiering.cuts import Cuts
from klamm.broker.tiering.restored_logs import RestoredPartition
from klamm.broker.tiering.sweep import Sweeper
from klamm.broker.transactions.commit_hold import CommitHold
from klamm.controller.recovery import restore_plan
from klamm.deploy.node.restoring import Machine
from simulator.mutants.mutant import Change, Mutant, rewrite

_NO_HOLD: Final = rewrite(CommitHold, "wait", ("while self.is_held", "while False"))
_NO_WAIT: Final = rewrite(
    LeaderCuts, "_hold", ("while hold.passed or any(map(cut.waits_for, transactions.committing()))", "while False")
)
_ALL_AT_ONCE: Final = rewrite(LeaderCuts, "_take_starts", (" if partition.topic == OFFSETS_TOPIC", ""))
_LATE_OFFSETS: Final = "partition.high_watermark if partition.topic == OFFSETS_TOPIC else cut.ends[key]"


def _mutant(name: str, does: str, breaks: str, *changes: Change, rule: int | str = "B14") -> Mutant:
    return Mutant(name, does, breaks, (rule,), changes, world="restore")


MUTANTS: Final = (
    _mutant(
        "each_broker_cuts_in_its_own_time",
        "Each broker takes the ends of a restore point when it is asked, while commits go on.",
        "A transaction has its marker in one partition, and is aborted in another.",
        _NO_HOLD,
        _NO_WAIT,
        _ALL_AT_ONCE,
    ),
    _mutant(
        "cut_in_order_while_commits_go_on",
        "A restore point takes the committed offsets before the other ends, but holds no commit.",
        "A transaction comes back without its offsets.",
        _NO_HOLD,
        _NO_WAIT,
    ),
    _mutant(
        "cut_does_not_wait_for_markers",
        "A restore point holds new commits, but does not wait for those that are decided.",
        "Their markers are in some partitions only.",
        _NO_WAIT,
    ),
    _mutant(
        "offsets_cut_after_the_records",
        "A restore point takes the committed offsets when it reads the tails.",
        "A group is past the end of its partition, and skips the records that get these offsets.",
        rewrite(Cuts, "_put_tail", ("end_offset=cut.ends[key]", f"end_offset={_LATE_OFFSETS}")),
    ),
    _mutant(
        "starts_cut_after_the_ends",
        "A restore point takes the log starts when it reads the tails.",
        "A delayed record that has moved on since the cut is neither here nor there.",
        rewrite(
            Cuts,
            "_put_tail",
            ("start_offset=cut.starts[key]", "start_offset=min(partition.start_offset, cut.ends[key])"),
        ),
    ),
    _mutant(
        "restore_leaves_transactions_open",
        "A restore writes no abort markers.",
        "Consumers with read_committed wait for ever.",
        rewrite(RestoredPartition, "finish", ("is not None]", "is not None][:0]")),
    ),
    _mutant(
        "restore_fences_nobody",
        "A restore leaves the transactional ids as the restore point has them.",
        "An old producer commits the rest of a transaction whose beginning was aborted.",
        rewrite(restored_logs, "_fence_producers", ("in replay.found.items()", "in ()")),
    ),
    _mutant(
        "restore_notes_no_ends",
        "A restore does not note where the partitions end.",
        "A consumer that has read the lost records skips the new ones that get their offsets.",
        rewrite(restore_plan, "_restore_notes", ("if is_internal_topic(name)", "if True")),
        rule=51,
    ),
    _mutant(
        "epochs_jump_by_a_fixed_margin",
        "The new leader epochs do not depend on the time of the restore.",
        "A second restore of the same restore point hands out the epochs of the first.",
        rewrite(Machine, "restore", ("plan.restored_ms = SystemClock().wall_ms()", "plan.restored_ms = state.time_ms")),
        rule=51,
    ),
    _mutant(
        "sweep_goes_by_the_newest_restore_point",
        "The sweep deletes the objects that the newest restore point does not need.",
        "The older restore points that are kept for `--at` need them.",
        rewrite(Sweeper, "sweep", ("await oldest_image(bucket, kept) or last.image", "last.image")),
    ),
    _mutant(
        "rehearsal_takes_over",
        "A restored cluster deletes below the old prefix without `--take-over`.",
        "The old cluster may still be running.",
        rewrite(Sweeper, "sweep", ("last.name.cluster_id, OWNS)", 'last.name.cluster_id, "rounds/restored-from-")')),
        rewrite(Sweeper, "_sweep_old_clusters", ('await bucket.get(f"{bucket.prefix}{OWNS}{cluster_id}")', 'b"0"')),
        rule="B13",
    ),
    _mutant(
        "restore_keeps_the_cluster_id",
        "A restored cluster has the id, and so the prefix, of the old one.",
        "Each deletes the other's objects.",
        rewrite(Machine, "restore", ("cluster_id=new_cluster_id()", "cluster_id=cluster_id")),
        rule="B13",
    ),
)
