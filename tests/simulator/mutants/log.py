"""Bugs in the log: epochs, producers, recovery, retention, failing disks, and compaction."""

from typing import Final

from klamm.broker.log import partition_log
from klamm.broker.log.checkpoints.high_watermarks import HighWatermarks
from klamm.broker.log.folder.manager import LogManager
from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.log.producers.producer_state import ProducerStates
from klamm.broker.log.recovery.loader import LogLoader
from klamm.broker.log.unsynced import Unsynced
from klamm.broker.log.upkeep.compaction import batch_filter
from klamm.broker.log.upkeep.compaction.log_cleaner import LogCleaner
from klamm.broker.log.writing.batch_writer import BatchWriter
from klamm.broker.log.writing.derived_state import DerivedState
from klamm.broker.log.writing.leader_epochs import LeaderEpochs
from klamm.broker.replication import follower_replica
from klamm.broker.replication.follower_replica import FollowerReplica
from klamm.broker.replication.replica_logs import ReplicaLogs
from klamm.broker.replication.retention.loop import Retention
from klamm.broker.replication.streams import follower_session
from simulator.mutants.mutant import Mutant, rewrite

MUTANTS: Final = (
    Mutant(
        "epoch_cache_not_truncated",
        "The epoch cache keeps its entries when the log is truncated.",
        "Rule 14, KAFKA-10706",
        (14, 12, 2),
        (rewrite(LeaderEpochs, "truncate_from_end", ("if self._cache.truncate_from_end(end_offset):", "if False:")),),
    ),
    Mutant(
        "producers_forgotten_on_truncation",
        "A truncation removes the state of all producers, and not only that of the removed batches.",
        "Rule 17: the next leader treats a retry as a new batch.",
        (17,),
        (
            rewrite(
                DerivedState,
                "truncated",
                (
                    "self._replay_producers(end_offset, self.aborted.add)",
                    "self.producers = type(self.producers)(end_offset)",
                ),
            ),
        ),
    ),
    Mutant(
        "producers_kept_on_truncation",
        "A truncation does not change the state of the producers.",
        "Rule 17: the next leader treats removed batches as duplicates, and acknowledges records that do not exist.",
        (3, 17),
        (
            rewrite(
                DerivedState,
                "truncated",
                (
                    "self._replay_producers(end_offset, self.aborted.add)",
                    "self.producers.advance_to(end_offset)",
                ),
            ),
        ),
    ),
    Mutant(
        "retry_taken_for_new",
        "A batch is appended again even if it is one of the last five of its producer.",
        "Rule 17, KIP-98",
        (17,),
        (
            rewrite(
                ProducerStates,
                "check",
                ("return batch\n", "return None\n"),
            ),
        ),
    ),
    Mutant(
        "unknown_producer_begins_anywhere",
        "A leader accepts any sequence number from a producer that has never written to its log, as Kafka does.",
        "Rule 17: earlier batches were lost with the previous leader, but are then reported as written.",
        (3, 17),
        (rewrite(ProducerStates, "_check_unknown", ("may_be_known = is_first_leader", "may_be_known = True")),),
        prefer=("network",),
    ),
    Mutant(
        "follower_state_without_producers",
        "A follower does not track the producers of the batches that it copies.",
        "Rule 17: the next leader treats a retry as a new batch.",
        (17,),
        (rewrite(BatchWriter, "_append_run", ("if header.producer_id >= 0:", "if False:")),),
    ),
    Mutant(
        "follower_appends_at_a_wrong_offset",
        "A follower fetches from its high watermark, and appends the result to the end of its log.",
        "Rules 2 and 11: a response must match the current log.",
        (2, 3, 12, 18),
        (
            rewrite(
                follower_session,
                "_fill",
                (
                    "position.fetch_offset = log.log_end_offset",
                    "position.fetch_offset = max(log.log_start_offset, partition.high_watermark)",
                ),
            ),
            rewrite(follower_replica, "decide", ("if response.fetch_offset != log.log_end_offset:", "if False:")),
            rewrite(partition_log, "checked_headers", ("elif not reaches_over:", "elif False:")),
        ),
    ),
    Mutant(
        "high_watermark_checkpoint_unbounded",
        "After a restart, a replica treats its whole log as committed, and not only the part up to the checkpoint.",
        "Rules 4 and 13",
        (4, 5, 13),
        (
            rewrite(
                HighWatermarks,
                "of",
                ("self.noted.get(log.name, log.start.offset)", "log.segments.end_offset"),
            ),
        ),
    ),
    Mutant(
        "torn_batch_kept",
        "Recovery keeps the last batch of a log even if it is incomplete.",
        "Rule 18",
        (18, 2),
        (
            rewrite(
                LogLoader,
                "_truncate_files",
                (
                    "    if position < segment.size:\n",
                    "    if position + HEADER_SIZE <= segment.size:\n"
                    "        end_offset = parse_header(segment.pread(position, HEADER_SIZE)).next_offset\n"
                    "        scanned.ranges = []\n"
                    "    elif position < segment.size:\n",
                ),
            ),
        ),
        prefer=("power",),
    ),
    Mutant(
        "failed_append_acked",
        "A failed write is ignored.",
        "Rule 27: an append that failed must never be acknowledged.",
        (27, 3, 18),
        (
            rewrite(
                BatchWriter,
                "write_batch",
                ("    self._append_failed(error)", "    pass"),
            ),
        ),
        prefer=("disks",),
    ),
    Mutant(
        "retention_past_high_watermark",
        "Retention deletes segments that are not committed yet, so that the log starts after the high watermark.",
        "The high watermark must be between the start and the end of the log.",
        (3, 5, 0),
        (
            rewrite(
                Retention,
                "start_on_disk",
                ("limits, holds,", "limits, holds._replace(high_watermark=partition.log.log_end_offset),"),
            ),
        ),
        prefer=("topics",),
    ),
    Mutant(
        "flush_without_sync",
        "The recovery point advances without a sync of the data before it.",
        "Rule 18: recovery does not check the data before this point.",
        (18, 19, 3),
        (rewrite(Unsynced, "_plan_segment", ("partial(self._file_system.sync, descriptor)", "lambda: None")),),
        prefer=("power",),
    ),
    Mutant(
        "clean_marker_without_flush",
        "A clean stop writes its marker without flushing the logs.",
        "Rule 19: after a power failure, the marker confirms data that does not exist.",
        (19, 3, 18),
        (rewrite(PartitionLog, "close", ("self.unsynced.flush_now(self.segments.end_offset)", "pass")),),
        prefer=("power", "operator"),
        syncs=False,
    ),
    Mutant(
        "recreated_topic_takes_the_folder",
        "A new topic takes over the log of a deleted topic with the same name.",
        "Rule 24: a topic with another id needs another log.",
        (15, 24, 3),
        (
            rewrite(
                LogManager,
                "make_way",
                (
                    "self.set_aside(same_name)",
                    "log = self.logs.remove(same_name); "
                    "log.state._take(log.state.stored._replace(topic_id=key.topic_id)); "
                    "self.logs.add(log)",
                ),
            ),
            rewrite(ReplicaLogs, "remove", ("self._log_dirs.delete(topic_id_partition)", "pass")),
            rewrite(ReplicaLogs, "_is_of_deleted_topic", ("image.was_deleted(key.topic_id)", "False")),
        ),
        prefer=("topics",),
    ),
    Mutant(
        "unknown_logs_deleted",
        "At startup, logs that the metadata do not assign to the broker are deleted, and not set aside.",
        "Rule 24",
        (24,),
        (rewrite(ReplicaLogs, "set_aside_strays", ("self._log_dirs.set_aside(key)", "self._log_dirs.delete(key)")),),
        prefer=("operator",),
    ),
    Mutant(
        "compaction_drops_the_newest",
        "Compaction also removes the newest record of a key.",
        "The last value of a key must be kept.",
        (3,),
        (rewrite(batch_filter, "_choose", ("is_replaced(key, offset):", "is_replaced(key, -1):")),),
        prefer=("topics",),
    ),
    Mutant(
        "compaction_moves_offsets",
        "Compaction closes the gaps between the remaining records of a batch.",
        "Offsets must never change.",
        (3, 2, 18),
        (
            rewrite(
                batch_filter,
                "_rewritten",
                ("record_count=kept.count,", "record_count=kept.count, last_offset_delta=kept.count - 1,"),
            ),
        ),
        prefer=("topics",),
    ),
    Mutant(
        "tombstones_go_at_once",
        "Compaction removes a tombstone the first time that it sees it.",
        "delete.retention.ms (KIP-534): replicas and consumers that are behind would keep the deleted record.",
        (3,),
        (rewrite(batch_filter, "_choose", ("_is_due(header, rules)", "True")),),
        prefer=("topics",),
    ),
    Mutant(
        "compaction_past_high_watermark",
        "Compaction removes records because of newer ones that are not committed yet.",
        "If the newer records are lost, the removed ones are the latest again.",
        (3,),
        (
            rewrite(
                LogCleaner,
                "cleanable",
                (
                    "min(log.last_stable_offset(self._logs.high_watermark(key)), log.recovery_point)",
                    "log.log_end_offset",
                ),
            ),
        ),
        prefer=("topics",),
    ),
    Mutant(
        "log_truncated_below_what_was_cleaned",
        "A follower truncates a compacted log although older records were removed because of the truncated ones.",
        "The leader still has the older records, so the replica must copy the log again.",
        (3, 2),
        (
            rewrite(
                FollowerReplica,
                "_must_copy_again",
                ("not checks.is_electable and offset < self._log.compaction_marks.compacted_below", "False"),
            ),
        ),
        prefer=("unclean",),
    ),
)
