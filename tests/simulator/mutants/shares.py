"""Bugs in share groups. They are hunted in the small world of share groups, where a seed is several short histories."""

from typing import Final

from klamm.broker.groups.share import state_keeper
from klamm.broker.groups.share.state_keeper import StateKeeper
from klamm.broker.groups.share.stored_partitions import StoredPartitions, StoredReplay
from klamm.broker.shares import leased_state, share_reader
from klamm.broker.shares.dead_letter_writer import DeadLetterWriter
from klamm.broker.shares.leased_state import LeasedState
from klamm.broker.shares.led_partition import LedPartition
from klamm.broker.shares.record_runs import RecordRuns
from klamm.broker.shares.share_member import ShareMember
from klamm.broker.shares.share_partition import SharePartition
from simulator.mutants.mutant import Change, Mutant, rewrite
from simulator.oracles.breach import Rule


def _mutant(name: str, does: str, breaks: str, rules: tuple[Rule, ...], *changes: Change) -> Mutant:
    return Mutant(name, does, breaks, rules, changes, world="share")


MUTANTS: Final = (
    # --- locks ---------------------------------------------------------------------------------------------------
    _mutant(
        "any_member_may_acknowledge",
        "The leader accepts an acknowledgement from a member whose lock has gone to another.",
        "The member that holds the record loses it while it works.",
        ("S1",),
        rewrite(SharePartition, "_check", (" or run.status.member_id != member_id", "")),
    ),
    _mutant(
        "renewal_keeps_the_old_deadline",
        "A renewal is confirmed, and the lock ends when it would have.",
        "KIP-1222: two members work on a long job.",
        ("S1",),
        rewrite(SharePartition, "_apply", ("status._replace(due_ms=due_ms)", "status")),
    ),
    _mutant(
        "aborted_records_are_delivered",
        "Under read_committed, the leader delivers the records of aborted transactions.",
        "Members do not filter them, as other consumers do.",
        ("S1",),
        rewrite(share_reader, "_deliverable", ("is_aborted=is_aborted", "is_aborted=False")),
    ),
    _mutant(
        "whole_batches_pass_the_lock_limit",
        "An entire batch is delivered as long as one lock is free.",
        "`share.partition.max.record.locks` bounds how much work is repeated after a crash.",
        ("S4",),
        rewrite(SharePartition, "_choose", (" - records.counts[_ACQUIRED]", "")),
    ),
    _mutant(
        "pause_does_not_grow",
        "The pause before a further attempt is always as long as the first.",
        "A short outage uses up all attempts.",
        ("S4",),
        rewrite(SharePartition, "_fail", ("run.first_offset, count)", "run.first_offset, 1)")),
    ),
    _mutant(
        "locks_outlive_the_session",
        "A member keeps its records when their partition leaves its session.",
        "KAFKA-20736",
        ("S8",),
        rewrite(LedPartition, "detach", ("if self.state.core is not None:", "if False:")),
    ),
    _mutant(
        "closed_connection_costs_an_attempt",
        "The records of a member lose an attempt when the broker itself closes its connection.",
        "Restarts archive jobs that have never failed.",
        ("S9",),
        rewrite(ShareMember, "close", ("by_broker or ", "")),
    ),
    # --- claims --------------------------------------------------------------------------------------------------
    _mutant(
        "new_leader_delivers_before_claims",
        "A new leader serves the waiting members before it looks at the claims.",
        "Each restart of a leader runs its jobs twice at once.",
        ("S10",),
        rewrite(LedPartition, "_decide_claims", ("self.claims.decide(core, now_ms)", "True")),
    ),
    _mutant(
        "early_claims_are_dropped",
        "A broker forgets the claims that arrive before it has learnt that it leads.",
        "The jobs of a worker with newer metadata run twice at once.",
        ("S10",),
        rewrite(ShareMember, "retry", ("in tuple(self._early_claims):", "in ():")),
    ),
    _mutant(
        "claim_takes_any_record",
        "A claim is granted whatever the state of its record.",
        "A stale claim takes the lock of another worker, or revives a finished job.",
        ("S1", "S2"),
        rewrite(SharePartition, "claim", ("status.state is not _AVAILABLE or ", "")),
    ),
    _mutant(
        "claim_sets_the_delivery_count",
        "A leader believes the delivery count of a claim.",
        "A worker can reset the attempts of a job, or use them up.",
        ("S4",),
        rewrite(SharePartition, "claim", ("status.delivery_count + 1", "claim.delivery_count")),
    ),
    # --- stored state --------------------------------------------------------------------------------------------
    _mutant(
        "accept_confirmed_before_it_is_stored",
        "The leader responds to an acknowledgement while its write is under way.",
        "The next leader delivers a finished record again.",
        ("S2", "S4"),
        rewrite(LedPartition, "acknowledge", ("if core.sequence == core.stored_sequence:", "if True:")),
    ),
    _mutant(
        "released_record_delivered_before_it_is_stored",
        "A released record is delivered again while its delivery count is not stored.",
        "The count falls with each change of the leader.",
        ("S4",),
        rewrite(SharePartition, "_ready", ("if status.sequence <= self.stored_sequence:", "if True:")),
    ),
    _mutant(
        "unknown_outcome_counts_as_stored",
        "A write that the coordinator has not answered counts as stored.",
        "It may never have arrived.",
        ("S2", "S4"),
        rewrite(
            LeasedState,
            "written",
            ("    if not error:\n", "    if error is _UNKNOWN or not error:\n        error = ErrorCode.NONE\n"),
        ),
    ),
    _mutant(
        "acquired_records_are_stored_as_final",
        "A snapshot has no state for acquired records, and stores them as archived.",
        "KAFKA-19953: after a change of the leader, nobody gets them.",
        ("S3", "S5"),
        rewrite(RecordRuns, "snapshot", ("count -= 1", "state, count = RecordState.ARCHIVED, 0")),
    ),
    _mutant(
        "late_write_replaces_a_newer_one",
        "The coordinator stores snapshots in the order of their arrival.",
        "A request that was given up may still arrive.",
        ("S5", "S2", "S3"),
        rewrite(
            StoredPartitions,
            "written",
            ("sequence > (last := self.partitions[partition]).sequence", "(last := self.partitions[partition])"),
        ),
    ),
    _mutant(
        "new_coordinator_forgets_updates",
        "A coordinator loads the last snapshot of a partition without the updates after it.",
        "Records whose accepts were confirmed are delivered again.",
        ("S5", "S2"),
        rewrite(StoredReplay, "_with_updates", ("if not is_later or", "if True or")),
    ),
    _mutant(
        "old_state_epoch_may_write",
        "The coordinator accepts the writes of a leader whose state was loaded again.",
        "KAFKA-20694: an old leader undoes what its successor has confirmed.",
        ("S5", "S2"),
        rewrite(StoredPartitions, "check", ("state_epoch == stored.state_epoch and ", "")),
    ),
    _mutant(
        "old_leader_may_load",
        "The coordinator lets a leader load the state after its successor has.",
        "The two fence each other in turn.",
        ("S5",),
        rewrite(StoredPartitions, "loaded", ("if leader_epoch < stored.leader_epoch:", "if False:")),
    ),
    _mutant(
        "share_state_confirmed_before_it_is_replicated",
        "The coordinator confirms a snapshot that only its own log has.",
        "Rule 21: the next coordinator lacks it.",
        ("S5", "S2"),
        rewrite(StateKeeper, "write", ("await commit(", "append(")),
    ),
    _mutant(
        "successor_ignores_the_lease",
        "A new leader delivers at once, while the old one may not have heard of it.",
        "The old one delivers records that were accepted at the new one.",
        ("S2", "S4"),
        rewrite(LeasedState, "_load", ("if 0 <= used_in < leader.leader_epoch:", "if False:")),
    ),
    # --- the log -------------------------------------------------------------------------------------------------
    _mutant(
        "lost_records_found_by_the_log_end",
        "After an unclean election, the state is truncated only if it reaches beyond the end of the log.",
        "New records that have taken the offsets of lost ones count as finished.",
        ("S3",),
        rewrite(leased_state, "end_of_known_records", ("LeaderEpoch(epoch)", "LeaderEpoch(-1)")),
    ),
    _mutant(
        "latest_is_looked_up_at_the_first_fetch",
        "A group begins at the records that are new when a leader first loads its state.",
        "Apache Kafka: what is written between the join and the first fetch is skipped.",
        ("S3",),
        rewrite(
            state_keeper,
            "look_up_starts",
            (
                "    ends_ms = ",
                '    if reset == "latest":\n'
                "        return Starts(dict.fromkeys(partitions, OpenStart(-1, -1, False)), True)\n"
                "    ends_ms = ",
            ),
        ),
    ),
    _mutant(
        "new_records_wake_nobody",
        "Waiting members are not served when the high watermark moves.",
        "KAFKA-20505: a job waits until the fetch times out.",
        ("S6",),
        rewrite(LedPartition, "_log_changed", ("self.changed()", "pass")),
    ),
    # --- dead letters --------------------------------------------------------------------------------------------
    _mutant(
        "dead_letter_dropped_after_an_error",
        "A record is archived without a dead letter if the topic cannot take one.",
        "Apache Kafka: the record is gone, and nobody is told.",
        ("S7",),
        rewrite(
            DeadLetterWriter,
            "_write",
            ("if name == self._origin.topic:", "if dead_letter_problem(self._settings(), image):"),
        ),
    ),
    _mutant(
        "archiving_is_not_stored",
        "A record whose dead letter is under way is stored as archived.",
        "KAFKA-20672: the next leader does not write the dead letter.",
        ("S7",),
        rewrite(
            RecordRuns,
            "snapshot",
            ("= status.state", "= RecordState.ARCHIVED if status.state is RecordState.ARCHIVING else status.state"),
        ),
        rewrite(
            SharePartition,
            "_change",
            ("status.state, ", "RecordState.ARCHIVED if status.state is _ARCHIVING else status.state, "),
        ),
    ),
)
