"""ElectLeaders (key 43), versions 0 to 2: elects preferred leaders, or any leader for partitions without one.

    0    preferred leaders (KIP-183)
    1    any leader, where there is none (KIP-460); an error for the whole response
    2    flexible

If the partitions are null, all partitions are meant, and the response leaves out those that need no election. The
controllers hold the rules (`controller/decisions/election.py`).
"""

from __future__ import annotations

from typing import Any

from ....proto.command_pb2 import Command, ElectLeadersCommand, TopicPartitionReference
from ....proto.errors import ErrorCode
from ..context import RequestContext
from ..messages import NO_THROTTLE, get, make
from .shared.fields import error_message, milliseconds


async def handle(request: Any, context: RequestContext) -> Any:
    """Decides each partition separately. Responds once this broker has the new leaders in its metadata."""
    asked = request.topic_partitions
    named = [(topic.topic, partition) for topic in asked or () for partition in topic.partitions]
    if asked is not None and not named:
        return _response(context, ErrorCode.NONE, [])
    commands = context.commands
    response = commands.refusal(Command(elect_leaders=ElectLeadersCommand())) or await commands.submit(
        Command(elect_leaders=_command(request, named)), milliseconds(request.timeout)
    )
    if response.error_code:
        error = ErrorCode.of(response.error_code)
        return _response(
            context, error, [(*partition, error, response.error_message) for partition in dict.fromkeys(named)]
        )
    return _response(
        context,
        ErrorCode.NONE,
        [
            (outcome.topic, outcome.partition, ErrorCode.of(outcome.error_code), outcome.error_message)
            for outcome in response.elect_leaders.partitions
        ],
    )


def _command(request: Any, named: list[tuple[str, int]]) -> ElectLeadersCommand:
    return ElectLeadersCommand(
        election_type=get(request, "election_type", 0),
        partitions=[TopicPartitionReference(topic=topic, partition=partition) for topic, partition in named],
        all_partitions=request.topic_partitions is None,
    )


def _response(context: RequestContext, error: ErrorCode, outcomes: list[tuple[str, int, ErrorCode, str]]) -> Any:
    topics: dict[str, list[Any]] = {}
    for topic, partition, partition_error, message in outcomes:
        topics.setdefault(topic, []).append(
            context.schema.PartitionResult(
                partition_id=partition,
                error_code=partition_error,
                error_message=error_message(partition_error, message),
            )
        )
    return make(
        context.schema.ElectLeadersResponse,
        throttle_time=NO_THROTTLE,
        error_code=error,
        replica_election_results=tuple(
            context.schema.ReplicaElectionResult(topic=topic, partition_result=tuple(results))
            for topic, results in topics.items()
        ),
    )
