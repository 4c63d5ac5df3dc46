"""DeleteRecords (key 21), versions 0 to 2 (flexible): deletes the records before an offset (KIP-107).

Offset -1 stands for the high watermark. The response waits until all live replicas have deleted the records, or until
the request times out. The rules are in `record_deletion.py`.
"""

from ....proto.identifiers import TopicPartition
from ...replication.record_deletion import RecordDeletion
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.delete_records import (
    DeleteRecordsPartitionResult,
    DeleteRecordsRequest,
    DeleteRecordsResponse,
    DeleteRecordsTopicResult,
)
from .shared.fields import milliseconds, number


async def handle(request: DeleteRecordsRequest, context: RequestContext) -> DeleteRecordsResponse:
    """Answers each partition separately."""
    wanted = [
        RecordDeletion(TopicPartition(topic.name, partition.partition_index), partition.offset)
        for topic in request.topics
        for partition in topic.partitions
    ]
    outcomes = await context.partitions.delete_records(wanted, milliseconds(request.timeout))
    results: dict[str, list[DeleteRecordsPartitionResult]] = {topic.name: [] for topic in request.topics}
    for deletion, outcome in zip(wanted, outcomes, strict=True):
        topic, partition = deletion.topic_partition
        results[topic].append(
            DeleteRecordsPartitionResult(
                partition_index=partition, low_watermark=number(outcome.low_watermark), error_code=outcome.error
            )
        )
    return DeleteRecordsResponse(
        throttle_time=NO_THROTTLE,
        topics=tuple(
            DeleteRecordsTopicResult(name=name, partitions=tuple(partitions)) for name, partitions in results.items()
        ),
    )
