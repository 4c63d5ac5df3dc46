"""Asks one broker what it knows, in Kafka's protocol and from an address that faults do not affect.

A client library would choose the broker itself, and its connections would suffer from the faults.
"""

import io
import socket
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from harness.network.lab import OBSERVER
from harness.network.packets import address
from harness.waiting import WAIT_S
from kio.schema.alter_partition_reassignments.v0 import request as move_request
from kio.schema.alter_partition_reassignments.v0.response import AlterPartitionReassignmentsResponse
from kio.schema.describe_quorum.v0 import request as quorum_request
from kio.schema.describe_quorum.v0.response import DescribeQuorumResponse
from kio.schema.metadata.v12.request import MetadataRequest
from kio.schema.metadata.v12.response import MetadataResponse
from kio.serial import entity_reader, entity_writer

_RESPONSE_SECONDS_MAX: Final = 3
_LENGTH_BYTES: Final = 4


class Partition(NamedTuple):
    """The state of a partition. Its leader is -1 if it has none."""

    leader: int
    leader_epoch: int
    replicas: frozenset[int]
    isr: frozenset[int]


class View(NamedTuple):
    """The metadata that one broker gives to clients."""

    brokers: frozenset[int]
    """The brokers that are not fenced."""
    partitions: Mapping[tuple[str, int], Partition]


class Quorum(NamedTuple):
    """The active controller, and the epoch, which grows with each election."""

    active: int
    epoch: int


def ask_for_view(broker: tuple[str, int]) -> View:
    """Returns the view of the broker at this address and port, or an empty one if it does not respond."""
    request = MetadataRequest(topics=None, allow_auto_topic_creation=False, include_topic_authorized_operations=False)
    response = _ask(broker, request, MetadataResponse)
    if response is None:
        return View(frozenset(), {})
    partitions = {
        (str(topic.name), int(partition.partition_index)): Partition(
            partition.leader_id,
            partition.leader_epoch,
            frozenset(partition.replica_nodes),
            frozenset(partition.isr_nodes),
        )
        for topic in response.topics
        for partition in topic.partitions
    }
    return View(frozenset(broker.node_id for broker in response.brokers), partitions)


def ask_for_quorum(broker: tuple[str, int]) -> Quorum | None:
    """Returns what the broker at this address and port says about the controllers, or None if none is active."""
    partitions = (quorum_request.PartitionData(partition_index=0),)
    topic = quorum_request.TopicData(topic_name="__cluster_metadata", partitions=partitions)
    response = _ask(broker, quorum_request.DescribeQuorumRequest(topics=(topic,)), DescribeQuorumResponse)
    if response is None or response.error_code or not response.topics:
        return None
    state = response.topics[0].partitions[0]
    return None if state.error_code or state.leader_id < 0 else Quorum(state.leader_id, state.leader_epoch)


def ask_to_reassign(broker: tuple[str, int], topic: str, replicas: Sequence[Sequence[int]]) -> None:
    """Asks the broker at this address and port to move each partition of a topic to these replicas."""
    partitions = tuple(
        move_request.ReassignablePartition(partition_index=index, replicas=tuple(brokers))
        for index, brokers in enumerate(replicas)
    )
    topics = (move_request.ReassignableTopic(name=topic, partitions=partitions),)
    request = move_request.AlterPartitionReassignmentsRequest(topics=topics)
    response = _ask(broker, request, AlterPartitionReassignmentsResponse, WAIT_S)
    assert response is not None and not response.error_code, response
    assert not any(partition.error_code for partition in response.responses[0].partitions), response


def _ask(broker: tuple[str, int], request: Any, response_type: Any, timeout_s: float = _RESPONSE_SECONDS_MAX) -> Any:
    header = request.__header_schema__(
        request_api_key=request.__api_key__,
        request_api_version=request.__version__,
        correlation_id=0,
        client_id="observer",
    )
    frame = io.BytesIO()
    for part in (header, request):
        entity_writer(type(part))(frame, part)
    try:
        with (
            socket.create_connection(broker, timeout_s, (address(OBSERVER), 0)) as connection,
            connection.makefile("rb") as stream,
        ):
            connection.sendall(frame.tell().to_bytes(_LENGTH_BYTES) + frame.getvalue())
            length = int.from_bytes(stream.read(_LENGTH_BYTES))
            response = stream.read(length)
    except OSError:
        return None
    if not response or len(response) < length:
        return None
    _, header_bytes = entity_reader(response_type.__header_schema__)(response, 0)
    return entity_reader(response_type)(response, header_bytes)[0]
