"""No API, over Kafka's protocol or gRPC, tells a client whether a topic exists for which it has no permission.

Each request is sent twice: once with the name of a topic that exists, and once with that of none. Without permissions,
both answers must be the same, except for the name. With all permissions, they differ, so the requests do ask for the
topic.
"""

import asyncio
import struct
from collections.abc import Coroutine
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from random import Random
from typing import Any
from uuid import uuid4

import pytest
from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass
from harness.access_permissions import add, entry
from harness.grpc_service import Call, Refused, grpc_service
from harness.kafka_client import KafkaClient, encode
from harness.kafka_handlers import versions_of
from harness.kafka_listener import OneBroker, Serving, one_broker, run_as_a_broker_does
from harness.kafka_messages import message_of
from klamm.broker.kafka import messages
from klamm.cluster.security.acls import (
    ANONYMOUS,
    Operation,
    ResourceType,
)
from klamm.node.security.authorization import Authorization
from klamm.proto import broker_pb2

pytestmark = pytest.mark.job("security")

EXISTS, MISSING = "topic-that-exists", "topic-that-is-not"
assert len(EXISTS) == len(MISSING)
ROUNDS = 25
NUMBERS = (2, 2, 5)
"""2 is the type of topics among resources."""

KAFKA_APIS = (
    "add_partitions_to_txn",
    "alter_configs",
    "alter_partition_reassignments",
    "alter_share_group_offsets",
    "consumer_group_describe",
    "create_partitions",
    "create_topics",
    "delete_records",
    "delete_topics",
    "describe_configs",
    "describe_log_dirs",
    "describe_producers",
    "describe_topic_partitions",
    "elect_leaders",
    "fetch",
    "incremental_alter_configs",
    "list_config_resources",
    "list_offsets",
    "list_partition_reassignments",
    "metadata",
    "offset_commit",
    "offset_delete",
    "offset_fetch",
    "offset_for_leader_epoch",
    "produce",
    "txn_offset_commit",
    "write_txn_markers",
)
SAME_WITH_PERMISSIONS = frozenset(
    {
        "add_partitions_to_txn",
        "consumer_group_describe",
        "list_config_resources",
        "list_partition_reassignments",
        "offset_delete",
        "offset_fetch",
        "produce",
        "txn_offset_commit",
        "write_txn_markers",
    }
)
"""These answer alike even with all permissions: they first check a group, a transaction or records, which are not valid
here, or there is nothing to list."""
GRPC_CALLS = (
    "AlterPartitionReassignments",
    "CommitTransactionOffsets",
    "CreatePartitions",
    "CreateTopics",
    "DeleteRecords",
    "DeleteTopics",
    "DescribeConfigs",
    "DescribeProducers",
    "DigestReplica",
    "ElectLeaders",
    "Fetch",
    "GetMetadata",
    "GiveUpDamaged",
    "IncrementalAlterConfigs",
    "ListOffsets",
    "ListPartitionReassignments",
    "OffsetCommit",
    "OffsetDelete",
    "OffsetFetch",
    "Produce",
)
GRPC_SAME_WITH_PERMISSIONS = frozenset(
    {"CommitTransactionOffsets", "ListPartitionReassignments", "OffsetDelete", "OffsetFetch"}
)


async def prepare(broker: OneBroker) -> None:
    """Everybody has all permissions to groups and transactional ids, and none to topics."""
    for kind in (ResourceType.GROUP, ResourceType.TRANSACTIONAL_ID):
        await add(broker, entry(Operation.ALL, kind, "*"))
    await broker.create_topic(EXISTS)
    await broker.create_topic("__consumer_offsets")
    await broker.create_topic("__transaction_state")


def authorizations(is_super_user: bool) -> Authorization:
    return Authorization(True, frozenset({ANONYMOUS} if is_super_user else ()))


@pytest.mark.hole("8-hidden-topic-kafka")
@pytest.mark.parametrize("name", KAFKA_APIS)
def test_no_kafka_api_tells_whether_a_hidden_topic_exists(name: str, tmp_path: Path) -> None:
    async def responses(client: KafkaClient, version: int, seed: int, topic: str) -> list[bytes]:
        kind = messages.request_class(name, version)
        message = message_of(kind, Random(seed), times_ms=5, texts=(topic,), numbers=NUMBERS)
        if "timeout" in message.__dataclass_fields__ and name != "produce":
            message = replace(message, timeout=timedelta(seconds=10))  # with less, controllers are not even asked
        client.send_body(name, version, encode(message), flexible=kind.__flexible__)  # type: ignore[attr-defined]
        last = client.send("api_versions", 0)
        frames = []
        try:
            while True:
                frame = await client.receive_frame()
                if struct.unpack_from(">i", frame)[0] == last:
                    return frames
                frames.append(frame[4:].replace(EXISTS.encode(), MISSING.encode()))
        except OSError, asyncio.IncompleteReadError:
            return [*frames, b"closed"]

    async def differences(served: Serving) -> list[Any]:
        found = []
        for version in {versions_of(name)[0], versions_of(name)[-1]}:
            for seed in range(ROUNDS):
                async with served.client() as one, served.client() as other:
                    pair = await responses(one, version, seed, EXISTS), await responses(other, version, seed, MISSING)
                    if pair[0] != pair[1]:
                        found.append((version, seed, *pair))
        return found

    async def main(folder: Path, is_super_user: bool) -> list[Any]:
        async with one_broker(folder, authorization=authorizations(is_super_user)) as (broker, served):
            await prepare(broker)
            return await differences(served)

    assert _run(main(_new(tmp_path / "without"), False)) == []
    if name not in SAME_WITH_PERMISSIONS:
        assert _run(main(_new(tmp_path / "with"), True))


@pytest.mark.hole("8-hidden-topic-grpc")
@pytest.mark.parametrize("name", GRPC_CALLS)
def test_no_grpc_call_tells_whether_a_hidden_topic_exists(name: str, tmp_path: Path) -> None:
    method = broker_pb2.DESCRIPTOR.services_by_name["Broker"].methods_by_name[name]

    async def result(service: Any, seed: int, topic: str) -> str:
        request = _filled(GetMessageClass(method.input_type)(), Random(seed), topic)
        try:
            response = str(await getattr(service, name)(request, Call()))
        except Refused as refusal:
            response = str(refusal)
        return response.replace(EXISTS, MISSING)

    async def main(folder: Path, is_super_user: bool) -> list[Any]:
        async with one_broker(folder, authorization=authorizations(is_super_user)) as (broker, _):
            await prepare(broker)
            service = grpc_service(
                commands=broker.context.admin,
                replica_manager=broker.replica_manager,
                producer_ids=broker.context.producer_ids,
                groups=broker.groups,
                transactions=broker.transactions.coordinator,
                marker_writer=broker.transactions.writer,
                authorization=authorizations(is_super_user),
                image=broker.context.image,
            )
            pairs = [
                (await result(service, seed, EXISTS), await result(service, seed, MISSING)) for seed in range(ROUNDS)
            ]
            return [pair for pair in pairs if pair[0] != pair[1]]

    assert _run(main(_new(tmp_path / "without"), False)) == []
    if name not in GRPC_SAME_WITH_PERMISSIONS:
        assert _run(main(_new(tmp_path / "with"), True))


def _filled(message: Message, random: Random, text: str) -> Message:
    """Sets every field, and optional ones now and then: texts to this one, lists to one element."""
    for field in message.DESCRIPTOR.fields:
        if field.name == "cluster_id":
            continue  # a request for another cluster is refused whatever its topic is
        if field.containing_oneof is not None and message.WhichOneof(field.containing_oneof.name):
            continue
        if field.containing_oneof is not None and len(field.containing_oneof.fields) == 1 and random.random() < 0.5:
            continue
        if field.message_type is not None and field.message_type.GetOptions().map_entry:
            continue
        if field.type == FieldDescriptor.TYPE_MESSAGE:
            part = getattr(message, field.name)
            _filled(part.add() if field.is_repeated else part, random, text)
            continue
        value = _value(field, random, text)
        if field.is_repeated:
            getattr(message, field.name).append(value)
        else:
            setattr(message, field.name, value)
    return message


def _value(field: FieldDescriptor, random: Random, text: str) -> Any:
    if field.type == FieldDescriptor.TYPE_STRING:
        return text
    if field.type == FieldDescriptor.TYPE_BYTES:
        return uuid4().bytes if field.name == "request_id" else b""  # controllers would repeat the answer
    if field.type == FieldDescriptor.TYPE_BOOL:
        return random.random() < 0.5
    if field.type == FieldDescriptor.TYPE_ENUM:
        return random.choice(field.enum_type.values).number
    if field.type in (FieldDescriptor.TYPE_DOUBLE, FieldDescriptor.TYPE_FLOAT):
        return 1.0
    return 10_000 if field.name == "timeout_ms" else random.choice((0, 0, 1, 2))


def _new(folder: Path) -> Path:
    folder.mkdir()
    return folder


def _run(main: Coroutine[Any, Any, list[Any]]) -> list[Any]:
    found: list[list[Any]] = []

    async def run() -> None:
        found.append(await main)

    run_as_a_broker_does(run())
    return found[0]
