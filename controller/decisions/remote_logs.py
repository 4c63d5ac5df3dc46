"""Decides on changes to the metadata of the bucket, above all to the list of each partition's objects.

Only the current leader may replace a partition's list, and only if it started from the list's current generation. An
object's name contains the generation that was meant to list it. So if that generation has been reached and the object
is not listed, it never will be. Any broker may then delete it, without relying on a clock.
"""

from ...cluster.image import MetadataImage
from ...cluster.records import BUCKET_MARKER, config_record
from ...cluster.remote_log import following
from ...proto.bucket_pb2 import RemoteLogRecord
from ...proto.command_pb2 import ClaimRoundCommand, CommandResponse, CommitRemoteLogCommand, SetBucketMarkerCommand
from ...proto.errors import ErrorCode
from ...proto.identifiers import TopicId, TopicIdPartition
from ...proto.metadata_pb2 import MetadataRecord, RoundRecord
from .brokers import broker_epoch_error
from .result import ControllerResult, refused


def decide_commit_remote_log(image: MetadataImage, command: CommitRemoteLogCommand) -> ControllerResult:
    """Replaces the record that lists a partition's objects in the bucket."""
    error = broker_epoch_error(image, command.broker_id, command.broker_epoch)
    if error is not None:
        return refused(error.error_code, error.message)
    new = command.record
    topic_id = TopicId(bytes=new.topic_id) if len(new.topic_id) == 16 else None
    partition = None if topic_id is None else image.partition(topic_id, new.partition)
    if partition is None:
        return refused(ErrorCode.UNKNOWN_TOPIC_ID)
    if (partition.leader, partition.leader_epoch) != (command.broker_id, command.leader_epoch):
        return refused(ErrorCode.FENCED_LEADER_EPOCH)
    old = image.remote_log(partition.topic_id_partition)
    if not old.generation == command.replaces_generation < new.generation:
        return refused(ErrorCode.INVALID_UPDATE_VERSION)
    if new.is_tiered and not image.deciding_config(image.topic_names[partition.topic_id]).tiered:
        return refused(ErrorCode.INVALID_UPDATE_VERSION, "the topic is not tiered")
    loses_records = not new.is_tiered or new.start_offset < old.start_offset or new.end_offset < old.end_offset
    if not _is_complete(new) or (old.is_tiered and loses_records):
        return refused(ErrorCode.INVALID_REQUEST, "the offsets do not fit the objects, or the earlier record")
    return ControllerResult((MetadataRecord(remote_log=new),), CommandResponse())


def decide_claim_round(image: MetadataImage, command: ClaimRoundCommand) -> ControllerResult:
    """Puts the restore points of all brokers into one order. The number of each is the end offset of its metadata."""
    error = broker_epoch_error(image, command.broker_id, command.broker_epoch)
    if error is not None:
        return refused(error.error_code, error.message)
    if not image.restore_point_number == command.replaces < command.number <= image.end_offset:
        return refused(ErrorCode.INVALID_UPDATE_VERSION)
    return ControllerResult((MetadataRecord(round=RoundRecord(number=command.number)),), CommandResponse())


def decide_set_bucket_marker(image: MetadataImage, command: SetBucketMarkerCommand) -> ControllerResult:
    """Decides on a new marker for the bucket.

    If several brokers propose a marker at the same time, the first one wins. The others find it in the metadata.
    """
    error = broker_epoch_error(image, command.broker_id, command.broker_epoch)
    if error is not None:
        return refused(error.error_code, error.message)
    if command.replaces != image.bucket_marker:
        return refused(ErrorCode.INVALID_UPDATE_VERSION)
    return ControllerResult((config_record(*BUCKET_MARKER, command.key),), CommandResponse())


def untiered_records(image: MetadataImage, topic_name: str) -> list[MetadataRecord]:
    """Returns the records that end a topic's tiering.

    They must be committed together with the setting that ends it, because from then on the brokers delete records from
    their disks without waiting for the upload.
    """
    topic = image.topics[topic_name]
    records = []
    for number in range(len(topic.partitions)):
        if (old := image.remote_log(TopicIdPartition(topic.topic_id, number))).is_tiered:
            records.append(MetadataRecord(remote_log=following(old)))
            records[-1].remote_log.is_tiered = False
    return records


def _is_complete(record: RemoteLogRecord) -> bool:
    if not record.newest:
        return 0 <= record.start_offset == record.end_offset
    has_blocks = all(segment.blocks for segment in record.newest)
    return has_blocks and 0 <= record.start_offset < record.end_offset == record.newest[-1].blocks[-1].end_offset
