"""Mistakes that show only when all machines lose power."""

from typing import Final

from klamm.broker.log.storage.log_storage import LogStorage
from klamm.broker.log.storage.run_marker import RunMarker
from klamm.broker.replication.guard import ReplicaGuard
from klamm.broker.replication.leader_replica import LeaderReplica
from klamm.broker.replication.partition import Partition
from klamm.broker.replication.produce import Appender
from klamm.broker.transactions.coordinator import TransactionCoordinator
from klamm.broker.transactions.replay import TransactionReplay
from klamm.controller.decisions.election import PartitionChange
from klamm.controller.elections.leaderless import Leaderless
from simulator.mutants.mutant import Mutant, rewrite

MUTANTS: Final = (
    Mutant(
        "position_sent_before_sync",
        "A follower reports its log end to the leader before its records are on its disk.",
        "Rule 3: if all machines lose power, it may lead without acknowledged records.",
        (3,),
        (rewrite(Partition, "holds_position_back", ("return True", "return False")),),
        damage=("blackout",),
        syncs=True,
    ),
    Mutant(
        "acks_1_answered_before_sync",
        "The leader acknowledges acks=1 while the batch is only in its page cache.",
        "Rule 3: a power failure takes the record.",
        (3,),
        (rewrite(Appender, "_append", ("must_wait = acks == 1 and", "must_wait = False and")),),
        world="power",
    ),
    Mutant(
        "synced_flag_not_cleared",
        "The run marker goes on saying that the run has synced all it acknowledged, although a topic does not sync.",
        "Rule 19: after a power failure, the broker stays eligible without the records that it has lost.",
        (19, 3),
        (rewrite(LogStorage, "allow_unsynced_acks", ("self._run_marker.clear_synced()", "True")),),
        damage=("blackout",),
        syncs=False,
    ),
    Mutant(
        "synced_flag_ignored",
        "After a power failure, a broker counts as incomplete although it had synced all that it acknowledged.",
        "Rule 37: its partitions wait five minutes for a machine that stays dead.",
        (37, 0),
        (rewrite(RunMarker, "read", ("if not kept_power and not is_synced", "if not kept_power")),),
        world="power",
    ),
    Mutant(
        "dead_machine_awaited_for_ever",
        "After a power failure of all machines, a broker that does not come back is still presumed complete.",
        "Rule 37: its partitions never get a leader.",
        (37,),
        (rewrite(Leaderless, "choose", (" and not self._may_all_have_lost_power()", "")),),
        damage=("blackout",),
        syncs=False,
    ),
    Mutant(
        "survivors_of_a_large_isr_forgotten",
        "A replica that left a large enough ISR after a power failure does not count as having been in sync.",
        "Rule 37: with min.insync.replicas=1, only the dead broker may lead.",
        (37,),
        (rewrite(Leaderless, "_may_all_have_lost_power", (" or replica in self.lost_power", "")),),
        damage=("blackout",),
        syncs=False,
    ),
    Mutant(
        "dead_machine_yields_its_records",
        "A replica that missed the election after a power failure truncates its log like any follower.",
        "Rules 36 and 37: it may have the last copy of acknowledged records.",
        (45, 36, 3),
        (rewrite(ReplicaGuard, "take", ("image.must_keep_log(broker_id)", "False")),),
        damage=("blackout",),
        syncs=False,
    ),
    Mutant(
        "lost_producer_epochs_given_again",
        "After a power failure, a transactional id goes on from the last epoch in the log.",
        "Rule 47: later epochs were given out, and partitions that have seen them refuse the new producer.",
        (47,),
        (rewrite(TransactionReplay, "_read", ("may_lack_epochs=True", "may_lack_epochs=False")),),
        world="power_unsynced",
    ),
    Mutant(
        "only_replica_loses_nothing",
        "The controllers do not note that the only replica of a partition has lost power.",
        "Rule 47: its coordinator gives out the lost epochs again.",
        (47,),
        (rewrite(PartitionChange, "build", ("self.is_lossy or ", "")),),
        world="power_unsynced",
    ),
    Mutant(
        "take_over_not_flushed",
        "A new producer gets a transactional id before that is on a disk.",
        "Rule 47: after a power failure, the fenced producer has the id again.",
        (47,),
        (rewrite(TransactionCoordinator, "init_producer_id", (" and takes_over", " and False")),),
        world="power_unsynced",
    ),
    Mutant(
        "read_before_flush",
        "With flush.messages=1, the high watermark does not wait for the leader's own flush.",
        "Rule 47: a schema registry serves an id that a power failure can take back.",
        (47,),
        (rewrite(LeaderReplica, "_note_unflushed", ("if self._log.owes_flush", "if False")),),
        world="power_unsynced",
    ),
)
