"""Bugs in transactions. Most of them stand for a failure that Kafka, or another implementation of its protocol, once
had.

They are hunted in the small world of transactions, where a seed is several short histories.
"""

from typing import Final

from klamm.broker.coordination.waiting_commits import WaitingCommits
from klamm.broker.groups.committed_offsets import CommittedOffsets
from klamm.broker.groups.group_replay import GroupReplay
from klamm.broker.groups.transaction_offsets import TransactionOffsets
from klamm.broker.log.producers.open_transactions import OpenTransactions
from klamm.broker.log.producers.producer_entry import ProducerEntry
from klamm.broker.log.producers.producer_state import ProducerStates
from klamm.broker.log.writing.batch_writer import BatchWriter
from klamm.broker.replication import fetch
from klamm.broker.replication.transactions.guards import TransactionGuards
from klamm.broker.transactions import decisions, transaction
from klamm.broker.transactions.coordinator import TransactionCoordinator
from klamm.broker.transactions.late_requests import LateRequests
from klamm.broker.transactions.marker_sender import LeaderMarkerSender
from klamm.broker.transactions.transaction import Transaction
from simulator.mutants.mutant import Change, Mutant, rewrite
from simulator.oracles.breach import Rule

_WORLD: Final = "transactions"


def _mutant(name: str, does: str, breaks: str, rules: tuple[Rule, ...], *changes: Change) -> Mutant:
    return Mutant(name, does, breaks, rules, changes, world=_WORLD)


MUTANTS: Final = (
    # --- the coordinator -----------------------------------------------------------------------------------------
    _mutant(
        "end_answered_before_it_is_replicated",
        "The coordinator answers EndTxn before the replicas have its decision.",
        "redpanda#6019: after a failover, a commit that was acknowledged is aborted.",
        ("T4", "T5"),
        rewrite(
            Transaction,
            "_write",
            ("_Write(states[-1], results, completes)", "_Write(states[-1], [], completes)"),
            (
                "return [Append(",
                "return [*(Reply(ticket, result) for ticket, _, result in results), Append(",
            ),
        ),
    ),
    _mutant(
        "complete_without_all_markers",
        "A marker counts as written whatever the partition's leader answers.",
        "KAFKA-17877, redpanda#10670: the transaction stays open in that partition for ever.",
        ("T16", "T9"),
        rewrite(
            LeaderMarkerSender,
            "_is_open_after",
            ("error in (ErrorCode.NONE, ErrorCode.INVALID_PRODUCER_EPOCH)", "True"),
        ),
    ),
    _mutant(
        "partition_without_leader_skipped",
        "A partition that has no leader at the moment gets no marker.",
        "Kafka's coordinator takes it for a deleted one, and readers of committed records wait there for ever.",
        ("T16", "T9"),
        rewrite(LeaderMarkerSender, "_place", ("_log_wait(marker, ErrorCode.LEADER_NOT_AVAILABLE)", "_settle(marker)")),
    ),
    _mutant(
        "recreated_topic_gets_no_marker",
        "The coordinator records the topic that has the name in its own metadata, not the one that the leader means.",
        "If its metadata are late, that topic is already deleted, and the new one never gets its marker.",
        ("T9", "T16"),
        rewrite(
            TransactionCoordinator, "_with_topic_id", ("partition.topic_id not in (None, topic.topic_id)", "False")
        ),
    ),
    _mutant(
        "markers_not_sent_again",
        "A new coordinator does not send the markers of a transaction that its predecessor has decided on.",
        "KAFKA-9777, KAFKA-16352: the transactional id and its partitions hang.",
        ("T6", "T9", 0),
        rewrite(
            Transaction,
            "__init__",
            (
                "self._progress = _Progress.TO_SEND",
                "self._progress = _Progress.TO_SEND if metadata is None else _Progress.SENT",
            ),
        ),
    ),
    _mutant(
        "transactions_never_time_out",
        "The coordinator does not end a transaction whose producer has died.",
        "redpanda#8566: readers of committed records wait for ever.",
        ("T9", "T28", 0),
        rewrite(
            Transaction,
            "_next_step_ms",
            ("return max(self._ends_ms(metadata), self._retry_at_ms)", "return None"),
        ),
    ),
    _mutant(
        "time_out_keeps_the_epoch",
        "A transaction that took too long is aborted without a new producer epoch.",
        "KIP-890: its producer goes on, and the rest of the transaction is committed alone.",
        ("T1", "T9", "T14", "T2"),
        rewrite(transaction, "abort", ("bumps=True", "bumps=False")),
    ),
    _mutant(
        "end_keeps_the_epoch",
        "With protocol 2, the end of a transaction does not raise the producer epoch.",
        "KAFKA-14402: late batches and requests of one transaction get into the next.",
        ("T14", "T15", "T10", "T2", "T1", "T9", "T13"),
        rewrite(decisions, "_end", ("bumps = request.client_version >= EPOCH_BUMPS", "bumps = False")),
    ),
    _mutant(
        "highest_epoch_given_to_a_client",
        "A new producer can get the highest epoch.",
        "KAFKA-18660: it cannot be fenced any more.",
        ("T22",),
        rewrite(
            decisions,
            "_raised",
            ("metadata.producer_epoch + 1 < context.epoch_max", "metadata.producer_epoch < context.epoch_max"),
        ),
    ),
    _mutant(
        "former_holder_not_fenced",
        "A process that takes over a transactional id gets the epoch of the one before.",
        "redpanda#3247: both write and commit.",
        ("T21", "T23", "T1"),
        rewrite(decisions, "_init_producer_id", ("_raised(metadata, context)", "metadata.current")),
    ),
    _mutant(
        "producer_fenced_by_its_own_late_request",
        "The coordinator serves an InitProducerId that its client has already sent again.",
        "The producer is fenced, although nobody else uses its transactional id.",
        ("T24",),
        rewrite(Transaction, "_may_be_late", ("self._begun_over.holds_back(origin, now_ms)", "False")),
    ),
    _mutant(
        "epoch_not_checked_by_the_coordinator",
        "A fenced producer can still add partitions to the transaction.",
        "KIP-98: the transaction of its successor gets records of both.",
        ("T23", "T1", "T2", "T9", "T21", "T24", "T10"),
        rewrite(decisions, "_add_partitions", ("if sender != metadata.current:", "if False:")),
    ),
    _mutant(
        "late_requests_taken",
        "With protocol 1, a request counts whichever connection brings it.",
        "KAFKA-17754: an EndTxn that was held up on its way ends the next transaction.",
        ("T2", "T1", "T9", "T24"),
        rewrite(LateRequests, "holds_back", ("return True", "return False")),
    ),
    _mutant(
        "next_transaction_begins_too_early",
        "Partitions are added to a transactional id while the markers of its last transaction are on their way.",
        "KIP-98: a failover then forgets how the last transaction ended.",
        ("T6", "T7", "T16", "T1", "T9"),
        rewrite(decisions, "_add_partitions", ("if metadata.state.is_prepare:", "if False:")),
    ),
    _mutant(
        "deposed_coordinator_answers",
        "A coordinator answers from its memory without checking that it has not been replaced.",
        "It takes a new commit for a repeated one, or fences a living producer.",
        ("T4", "T24", "T9", "T1"),
        rewrite(
            TransactionCoordinator,
            "_ask",
            ("if await shard.log.still_leads() else refused(request, ErrorCode.NOT_COORDINATOR)", ""),
        ),
    ),
    _mutant(
        "markers_of_the_newest_protocol",
        "The markers of all transactions are sent as markers of protocol 2.",
        "KAFKA-20322: with protocol 1 the epoch stays the same, so the log takes the marker for a repeated one.",
        ("T16", "T29", "T9"),
        rewrite(
            decisions,
            "_ended",
            ("protocol=EPOCH_BUMPS if epoch != metadata.producer_epoch else 1", "protocol=EPOCH_BUMPS"),
        ),
    ),
    # --- partitions ----------------------------------------------------------------------------------------------
    _mutant(
        "first_batch_not_verified",
        "A leader appends the first batch of a transaction without asking the coordinator.",
        "KAFKA-14402: a batch that is late opens a transaction that nobody ever ends.",
        ("T9", "T16", "T1", "T10", "T2"),
        rewrite(
            TransactionGuards,
            "is_joined",
            ("if self._log.open_transaction(producer_id) == producer_epoch:", "if True:"),
        ),
        rewrite(
            TransactionGuards,
            "check",
            (
                "    raise UnjoinedBatch(self, header)\n",
                "    pass\n",
            ),
        ),
    ),
    _mutant(
        "marker_keeps_old_epochs_in",
        "A log does not remember the epoch of a marker, and takes late batches of the transaction that it has ended.",
        "KIP-890",
        ("T10", "T9", "T17", "T1", "T15"),
        rewrite(ProducerEntry, "marker_appended", ("self._begin_epoch(header.producer_epoch)", "self.batches.clear()")),
    ),
    _mutant(
        "repeated_marker_refused",
        "A leader refuses a marker that it has already.",
        "KAFKA-19999: if the first answer was lost, the coordinator sends it for ever.",
        ("T6", "T15", "T9", 0),
        rewrite(
            ProducerStates,
            "check_marker",
            (
                "return is_same or is_marked",
                "if is_same or is_marked:\n        raise TransactionCoordinatorFencedError('again')\n    return False",
            ),
        ),
    ),
    _mutant(
        "repeated_marker_written_again",
        "A leader writes a marker again that it has already.",
        "KAFKA-19999: a marker that was under way for long ends the next transaction.",
        ("T15", "T14"),
        rewrite(ProducerStates, "check_marker", ("return is_same or is_marked", "return False")),
    ),
    _mutant(
        "late_marker_ends_the_next_transaction",
        "With protocol 1, a leader does not know for which decisions it has written markers.",
        "A marker that was under way for long ends the producer's next transaction, because that has the same epoch.",
        ("T1", "T2", "T4", "T9", "T14", "T16"),
        rewrite(ProducerStates, "check_marker", ("return is_same or is_marked", "return is_same")),
    ),
    _mutant(
        "sequences_count_across_transactions",
        "The sequence numbers of the previous transaction count in the next one.",
        "redpanda#5026: the first batch of a transaction is taken for a repeated one, and is lost.",
        ("T13", "T4", "T1", 17),
        rewrite(
            ProducerEntry,
            "marker_appended",
            ("self._begin_epoch(header.producer_epoch)", "self.epoch = header.producer_epoch"),
        ),
    ),
    _mutant(
        "stable_offset_ignores_open_transactions",
        "The last stable offset is the high watermark.",
        "redpanda#10671: consumers get records of transactions that may still be aborted.",
        ("T17", "T3"),
        rewrite(OpenTransactions, "last_stable_offset", ("if not ended and not first_offsets:", "if True:")),
    ),
    _mutant(
        "stable_offset_ignores_lost_markers",
        "A transaction counts as decided when its marker is in the leader's log only.",
        "KIP-98: the next leader may not have the marker.",
        ("T17", "T3"),
        rewrite(OpenTransactions, "end", ("ended.append((marker_offset, first_offset))", "pass")),
    ),
    _mutant(
        "fetch_omits_aborted_transactions",
        "A fetch under read_committed does not name the aborted transactions.",
        "KIP-98: consumers cannot tell their records from committed ones.",
        ("T18", "T3"),
        rewrite(fetch, "_aborted_in", ("if not records:", "if True:")),
    ),
    _mutant(
        "followers_do_not_index_aborts",
        "A follower does not note which transactions were aborted.",
        "redpanda#7819: after a leader change, consumers get aborted records.",
        ("T18", "T3"),
        rewrite(
            BatchWriter,
            "_append_run",
            (
                "self._derived.appended(",
                "self._derived.producers.record_marker(header, header.base_offset, None) "
                "if header.attributes & CONTROL_FLAG else self._derived.appended(",
            ),
        ),
    ),
    # --- offsets of groups ---------------------------------------------------------------------------------------
    _mutant(
        "offsets_count_at_once",
        "Offsets that are committed in a transaction count before its end.",
        "KIP-98: if it is aborted, its records are never processed again.",
        ("T1", "T33", "T32"),
        rewrite(CommittedOffsets, "appended", ("if producer_id is None:", "if True:")),
    ),
    _mutant(
        "aborted_offsets_count",
        "The offsets of an aborted transaction count.",
        "KIP-98",
        ("T1", "T33"),
        rewrite(WaitingCommits, "end", ("if commits:", "if True:")),
    ),
    _mutant(
        "marker_answered_before_it_is_replicated",
        "The group coordinator answers for a marker that only its own log has.",
        "KAFKA-17507: a failover loses the end of the transaction, and its offsets wait for ever.",
        ("T16", "T9", "T31", "T32"),
        rewrite(TransactionOffsets, "end", ("await shard.outcome_of(appended.outcome)", "ErrorCode.NONE")),
    ),
    _mutant(
        "undecided_offsets_shown",
        "A fetch returns the last decided offset although a transaction is about to replace it.",
        "KIP-447: a process that takes over begins too early, and processes records twice.",
        ("T1",),
        rewrite(CommittedOffsets, "undecided", ("if waiting is None:", "if True:")),
    ),
    _mutant(
        "late_commit_replaces_newer_offsets",
        "The group coordinator writes the offsets of a request that its client has already sent again.",
        "With protocol 1 they count in the producer's next transaction, and records are processed twice.",
        ("T1", "T33"),
        rewrite(TransactionOffsets, "commit", ("error is ErrorCode.NONE and self._may_be_late(request)", "False")),
    ),
    _mutant(
        "new_group_coordinator_forgets_transactions",
        "A new group coordinator counts all offsets in the log, whatever became of their transactions.",
        "KIP-98: offsets of aborted transactions count after a failover.",
        ("T1", "T33", "T32"),
        rewrite(GroupReplay, "_replay_commit", ("isinstance(record, TransactionalRecord)", "False")),
    ),
    _mutant(
        "offsets_not_verified",
        "The group coordinator writes offsets in a transaction without asking the transaction's coordinator.",
        "KAFKA-15784: a commit that is late waits for ever for the end of a transaction.",
        ("T9", "T32", "T34", 0),
        rewrite(
            TransactionOffsets,
            "commit",
            (
                "await shard.outcome_of(\n        shard.log.join_transaction(request.transaction, "
                "producer.producer_id, producer.producer_epoch)\n    )",
                "ErrorCode.NONE",
            ),
        ),
        rewrite(
            TransactionGuards,
            "is_joined",
            ("if self._log.open_transaction(producer_id) == producer_epoch:", "if True:"),
        ),
    ),
)
