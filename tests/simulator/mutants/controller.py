"""Bugs in the controllers' decisions: ISR changes, elections, registrations, reassignments."""

from typing import Final

from klamm.broker.replication.rules.leader import LeaderState
from klamm.cluster.partition import PartitionImage
from klamm.controller.decisions import brokers, state
from klamm.controller.decisions.alter_partition import _AlterPartition
from klamm.controller.decisions.election import PartitionChange, _Target
from simulator.mutants.mutant import Mutant, Rewrite, rewrite

UNCHECKED: Final[tuple[Rewrite, ...]] = (
    rewrite(state, "_check_isr", ("for member in partition.isr:", "for member in ():")),
    rewrite(PartitionImage, "check", ("if problem is not None:", "if False:")),
)
"""The state machine checks each decision against the rules, and refuses one that breaks them. These
mutants skip that.
"""

MUTANTS: Final = (
    Mutant(
        "stale_alter_partition_accepted",
        "The controller accepts an ISR change that was based on an older state of the partition.",
        "Rule 11, KIP-497: the partition epoch must fence it.",
        (9, 11, 5, 3),
        (
            rewrite(
                _AlterPartition,
                "_error",
                ("if entry.partition_epoch < partition.partition_epoch:", "if False:"),
            ),
        ),
        prefer=("operator",),
    ),
    Mutant(
        "isr_of_an_old_incarnation",
        "Leader and controller do not check that a member of the ISR is still the process that is registered now.",
        "KIP-903: a broker that restarted with less data would be counted with its old data.",
        (7, 19, 3),
        (
            rewrite(
                _AlterPartition,
                "_may_be_in_isr",
                ("or member.broker_epoch not in (NONE_ID, broker.broker_epoch)", ""),
            ),
            rewrite(
                LeaderState,
                "_eligible",
                (
                    "self._active_brokers.get(follower.broker_id) == follower.broker_epoch",
                    "follower.broker_id in self._active_brokers",
                ),
            ),
        ),
        prefer=("power", "kills"),
    ),
    Mutant(
        "fenced_broker_in_isr",
        "A broker that is fenced or shutting down can join an ISR.",
        "Rule 7, KIP-841",
        (7,),
        (
            *UNCHECKED,
            rewrite(
                _AlterPartition,
                "_may_be_in_isr",
                ("return broker.active or (self._leaving and broker.broker_id == self._sender)", "return True"),
            ),
            rewrite(LeaderState, "_eligible", ("follower.broker_epoch is not None and", "True or")),
        ),
        prefer=("network",),
    ),
    Mutant(
        "elect_out_of_isr",
        "If no replica in the ISR is available, any other one is elected without a request.",
        "Rule 3: this loses acknowledged records.",
        (3, 7),
        (
            rewrite(
                PartitionChange,
                "_elect",
                (
                    "if self.election is Election.UNCLEAN:",
                    "if active := sorted(self.live.active & {*target.replicas}):",
                ),
                ("self._elect_unclean(target)", "target.impose(active[0])"),
            ),
        ),
        prefer=("kills",),
    ),
    Mutant(
        "eligible_leaders_ignored",
        "The controller does not keep track of eligible leader replicas.",
        "KIP-966: after the last member of the ISR is gone, the partition waits as after a power failure.",
        (6,),
        (rewrite(PartitionChange, "_set_elr", ("elr = self.partition.eligible_leader_replicas", "return")),),
        prefer=("kills",),
    ),
    Mutant(
        "eligible_leaders_never_dropped",
        "A replica that has left the ISR stays eligible even if the ISR is large enough for the high watermark to "
        "advance.",
        "KIP-966: it lacks the records that were committed since then.",
        (3,),
        (
            rewrite(
                PartitionChange,
                "_set_elr",
                ("if self.live.node_count(target.isr) >= self._min_insync_replicas(target):", "if False:"),
            ),
        ),
        prefer=("kills",),
    ),
    Mutant(
        "stays_in_isr_after_unclean_stop",
        "A broker that registers again stays in the ISRs of its previous process.",
        "Rule 19",
        (19, 7, 3),
        (rewrite(brokers, "_records_of_new_incarnation", ("return _change_partitions(image, change)", "return []")),),
        prefer=("power", "kills"),
    ),
    Mutant(
        "unclean_stop_trusted",
        "After a power failure, a broker stays eligible although it may have lost records.",
        "Rule 19, KIP-966",
        (19, 3),
        (
            rewrite(
                brokers,
                "_records_of_new_incarnation",
                ("clean or intact or is_lossy", "True"),
            ),
        ),
        prefer=("power", "kills"),
    ),
    Mutant(
        "leader_epoch_stands_still",
        "An election does not increase the leader epoch.",
        "Rule 1",
        (1,),
        (
            rewrite(
                PartitionChange,
                "build",
                ("old.leader_epoch + bump", "old.leader_epoch"),
            ),
            rewrite(
                PartitionImage,
                "check_follows",
                ("previous.leader_epoch + (self.leader != previous.leader)", "previous.leader_epoch"),
            ),
        ),
    ),
    Mutant(
        "reassignment_ends_too_early",
        "A reassignment removes the old replicas before the new ones are in sync.",
        "KIP-455",
        (8, 3, 7, 0),
        (
            rewrite(
                _Target,
                "complete_reassignment",
                ("self.removing_replicas and not may_remove", "False"),
                (
                    "isr = tuple(member for member in self.isr if member not in self.removing_replicas)",
                    "isr = self.target_replicas",
                ),
            ),
        ),
        prefer=("operator",),
    ),
    Mutant(
        "recreated_topic_begins_at_epoch_0",
        "The leader epochs of a topic that is created again start from the beginning.",
        "KIP-320: consumers of the deleted topic do not notice, and skip the first records of the new one.",
        (1,),
        (rewrite(state, "decide_delete_topics", ("first_leader_epoch > image.first_leader_epoch", "False")),),
        prefer=("topics",),
    ),
    Mutant(
        "producer_ids_given_twice",
        "All brokers get the same block of producer ids.",
        "Rule 17: batches of two producers with the same id look like duplicates.",
        (17, 3),
        (
            rewrite(
                state,
                "decide_allocate_producer_ids",
                ("ProducerId(start + PRODUCER_ID_BLOCK_SIZE)", "ProducerId(start)"),
            ),
        ),
    ),
)
