"""Bugs in tiered topics and in the copy that a bucket has. They are hunted in the world with a bucket."""

from typing import Final

from klamm.broker.bucket.downloads import Downloads
from klamm.broker.bucket.history import History
from klamm.broker.bucket.objects import ObjectWriter
from klamm.broker.replication.follower_replica import FollowerReplica
from klamm.broker.replication.partition import Partition
from klamm.broker.replication.retention import loop
from klamm.broker.tiering import sweep, uploader
from klamm.broker.tiering.stored_objects import StoredObjects
from klamm.broker.tiering.tiering import Tiering
from klamm.broker.tiering.uploader import Uploader
from klamm.deploy.node.restoring import Machine
from simulator.mutants.mutant import Change, Mutant, rewrite
from simulator.oracles.breach import Rule


def _mutant(name: str, does: str, breaks: str, rule: Rule, *changes: Change) -> Mutant:
    return Mutant(name, does, breaks, (rule,), changes, world="bucket")


MUTANTS: Final = (
    _mutant(
        "local_retention_ignores_the_bucket",
        "A disk drops what local retention allows, whether or not it was uploaded.",
        "An outage of the bucket loses records.",
        "B1",
        rewrite(loop, "holds_on_disk", ("if partition.config.tiered:", "if False:")),
    ),
    _mutant(
        "upload_is_not_read_back",
        "A leader lists an object as soon as its put has succeeded.",
        "Some S3 servers store what was damaged on its way.",
        "B1",
        rewrite(Uploader, "_put", ("writer.data != await bucket.get(writer.entry.key)", "False")),
    ),
    _mutant(
        "upload_begins_at_its_segment",
        "An upload begins with its segment, though an earlier object has a part of that.",
        "KAFKA-15168: objects overlap.",
        "B2",
        rewrite(
            Uploader,
            "_copy",
            ("end_of(objects[-1]) if objects", "log.segments.containing(end_of(objects[-1])).base_offset if objects"),
        ),
    ),
    _mutant(
        "unclean_leader_ignores_the_bucket",
        "A leader whose log ends before the bucket's goes on from there.",
        "Offsets that are in the bucket are given to other records.",
        "B2",
        rewrite(Partition, "_begin_leadership", ("self._start_where_bucket_ends()", "pass")),
    ),
    _mutant(
        "retry_keeps_the_name",
        "An object's name has no random part.",
        "A put without an answer may arrive after its retry.",
        "B3",
        rewrite(Uploader, "_copy", ("os.urandom(8)", "bytes(8)")),
    ),
    _mutant(
        "retention_counts_twice",
        "retention.bytes counts what is in the bucket and on the disk twice.",
        "KAFKA-20732: live records are deleted from both tiers.",
        "B4",
        rewrite(
            Uploader,
            "ages",
            ("*self.rest_on_disk()", "*self.rest_on_disk(), SegmentAge(2**62, self._log.size_bytes, -1, 0)"),
        ),
    ),
    _mutant(
        "start_is_not_committed",
        "DeleteRecords moves only the start of the disks.",
        "KAFKA-15351: the deleted records can still be read from the bucket.",
        "B5",
        rewrite(Tiering, "commit_start", ("starting_at(old, offset)", "starting_at(old, 0)")),
    ),
    _mutant(
        "sweep_takes_uploads_under_way",
        "A sweep deletes every object that is not listed, whatever its generation.",
        "The commit that lists it may be on its way.",
        "B5",
        rewrite(sweep, "_settled", ("name.generation <= horizon.remote_log(name.partition).generation", "True")),
    ),
    _mutant(
        "sweep_forgets_deleted_topics",
        "A sweep looks only at the topics that exist.",
        "KAFKA-16511: the objects of a deleted topic stay for ever.",
        "B6",
        rewrite(sweep, "_settled", ("horizon.was_deleted(name.partition.topic_id)", "False")),
    ),
    _mutant(
        "aborts_end_with_their_block",
        "A read from the bucket names only the aborted transactions whose markers it returns.",
        "redpanda#7819: consumers with read_committed get aborted records.",
        "B7",
        rewrite(
            History,
            "read",
            ("aborts.marker_offsets[index] >= offset", "offset <= aborts.marker_offsets[index] < next_offset"),
        ),
    ),
    _mutant(
        "damaged_block_is_skipped",
        "A read goes on with the next block if one is damaged.",
        "Apache Kafka: records are skipped without an error.",
        "B8",
        rewrite(
            History,
            "read",
            (
                "self.object_list().blocks_from(offset)",
                "(it for it in self.object_list().blocks_from(offset) if it not in self.damaged)",
            ),
        ),
    ),
    _mutant(
        "new_replica_waits_for_the_bucket",
        "A leader takes the producers' state for a new follower from the bucket.",
        "KAFKA-19599: an outage of the bucket keeps replicas out of sync.",
        "B9",
        rewrite(
            Uploader,
            "prepare_producers",
            (
                "try:",
                "try:\n        for it in self.partition.bucket.record.newest[-1:]: await self._host.bucket.get(it.key)",
            ),
        ),
        rewrite(Uploader, "_copy", ("(writer.end_offset, snapshot)", "None")),
    ),
    _mutant(
        "awaited_downloads_have_no_limit",
        "Only reading ahead keeps to the memory of the downloads.",
        "KAFKA-19763: many readers of the history use up a broker's memory.",
        "B10",
        rewrite(Downloads, "_take_memory", ("(self.memory.total or not is_awaited)", "not is_awaited")),
    ),
    _mutant(
        "failed_upload_is_final",
        "A leader does not try again after three failures.",
        "redpanda#8959: the disks fill after the bucket has come back.",
        "B11",
        rewrite(Uploader, "has_work", ("now_ms < self._retry_ms", "now_ms < self._retry_ms or self._failures > 2")),
    ),
    _mutant(
        "failing_uploads_pass_for_slow",
        "Uploads that fail are reported no sooner than slow ones.",
        "The status is healthy while the disks fill.",
        "B11",
        rewrite(Tiering, "check_uploads", ("(BEHIND_MS_MAX if uploader.error else SLOW_MS_MAX)", "SLOW_MS_MAX")),
    ),
    _mutant(
        "metadata_list_all_objects",
        "A partition's record names all of its objects.",
        "KAFKA-20033: the metadata grow with the history.",
        "B12",
        rewrite(Uploader, "_record", ("kept[-2:]", "kept")),
    ),
    _mutant(
        "merge_forgets_earlier_aborts",
        "A merged block names only the aborted transactions of its last part.",
        "Consumers with read_committed get aborted records.",
        "B7",
        rewrite(ObjectWriter, "add_blocks", ("transactions.update(", "transactions = set(")),
    ),
    _mutant(
        "merge_trusts_its_download",
        "A leader merges small objects without checking their bytes.",
        "Damaged records get a valid checksum, and replace the object that could have been put back.",
        "B2",
        rewrite(Uploader, "_merge", ("block.check(data)", "pass")),
    ),
    _mutant(
        "merge_ignores_sizes",
        "Each upload replaces the small objects before it, however much larger they are.",
        "The same bytes are uploaded again every hour, and all copies stay for the restore points.",
        "B15",
        rewrite(uploader, "objects_to_merge", ("2 * max(sizes) <= merged_bytes", "merged_bytes")),
    ),
    _mutant(
        "merge_before_the_upgrade",
        "A leader merges small objects at any level of metadata.version.",
        "After a rollback and a recovery, the older version lists replaced objects, which a sweep deletes.",
        "B15",
        rewrite(Uploader, "_copy", ("host.metadata_version >= MERGED_OBJECTS_VERSION", "True")),
    ),
    _mutant(
        "recovery_forgets_a_merged_front",
        "After a recovery, a leader passes over a merged object within which its log ends.",
        "The records that have left the disk are only in that object, because a sweep deletes those that it replaced.",
        "B15",
        rewrite(StoredObjects, "has_history_below", ("footer.is_tiered and", "False and")),
    ),
    _mutant(
        "rehearsal_copies_nothing",
        "A rehearsal reads the small objects of the original.",
        "It has no pin, so it loses their records a day after the original has merged them.",
        "B15",
        rewrite(Machine, "_carry_out", ("isinstance(self.store, RehearsalStore)", "False")),
    ),
    _mutant(
        "sweep_ignores_recoveries",
        "A sweep goes by a restore point from before the last recovery.",
        "It deletes an abandoned upload that a leader has adopted since.",
        "B6",
        rewrite(sweep, "sweep", ("horizon.recovery.offset == image.recovery.offset", "True")),
    ),
    _mutant(
        "new_replica_lacks_the_producers",
        "A follower skips the history without the state of its producers.",
        "As the leader, it writes a retried batch twice.",
        17,
        rewrite(FollowerReplica, "_take_producers", ("log.take_producers(data.producers)", "pass")),
    ),
)
