"""ElectLeaders (key 43), versions 0 to 2: elects preferred leaders, or any leader for partitions without one.

    0    preferred leaders (KIP-183)
    1    any leader, where there is none (KIP-460); an error for the whole response
    2    flexible

If the partitions are null, all partitions are meant, and the response leaves out those that need no election. The
controllers hold the rules (`controller/decisions/election.py`).
"""

from ....proto.command_pb2 import Command, ElectionType, ElectLeadersCommand, TopicPartitionReference
from ....proto.errors import ErrorCode
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.elect_leaders import (
    ElectLeadersRequest,
    ElectLeadersResponse,
    PartitionResult,
    ReplicaElectionResult,
)
from .shared.fields import error_message, milliseconds


async def handle(request: ElectLeadersRequest, context: RequestContext) -> ElectLeadersResponse:
    """Decides each partition separately. Responds once this broker has the new leaders in its metadata."""
    asked = request.topic_partitions
    named = [(topic.topic, partition) for topic in asked or () for partition in topic.partitions]
    if asked is not None and not named:
        return _response(ErrorCode.NONE, [])
    commands = context.commands
    response = commands.refusal(Command(elect_leaders=ElectLeadersCommand())) or await commands.submit(
        Command(elect_leaders=_command(request, named)), milliseconds(request.timeout)
    )
    if response.error_code:
        error = ErrorCode.of(response.error_code)
        return _response(error, [(*partition, error, response.error_message) for partition in dict.fromkeys(named)])
    return _response(
        ErrorCode.NONE,
        [
            (outcome.topic, outcome.partition, ErrorCode.of(outcome.error_code), outcome.error_message)
            for outcome in response.elect_leaders.partitions
        ],
    )


def _command(request: ElectLeadersRequest, named: list[tuple[str, int]]) -> ElectLeadersCommand:
    return ElectLeadersCommand(
        election_type=ElectionType.ValueType(request.election_type),
        partitions=[TopicPartitionReference(topic=topic, partition=partition) for topic, partition in named],
        all_partitions=request.topic_partitions is None,
    )


def _response(error: ErrorCode, outcomes: list[tuple[str, int, ErrorCode, str]]) -> ElectLeadersResponse:
    topics: dict[str, list[PartitionResult]] = {}
    for topic, partition, partition_error, message in outcomes:
        topics.setdefault(topic, []).append(
            PartitionResult(
                partition_id=partition,
                error_code=partition_error,
                error_message=error_message(partition_error, message),
            )
        )
    return ElectLeadersResponse(
        throttle_time=NO_THROTTLE,
        error_code=error,
        replica_election_results=tuple(
            ReplicaElectionResult(topic=topic, partition_result=tuple(results)) for topic, results in topics.items()
        ),
    )
