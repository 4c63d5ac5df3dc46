"""A client may send only as many entries as its permissions explain, at both listeners, and they are counted first."""

import asyncio
import struct
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any
from uuid import uuid4

import grpc
import pytest
from google.protobuf.message_factory import GetMessageClass
from harness.access_permissions import add, entry
from harness.grpc_service import grpc_service
from harness.kafka_listener import OneBroker, Serving, one_broker, run_as_a_broker_does
from klamm.broker.access.view import ClientView
from klamm.broker.kafka.handlers import alter_client_quotas, alter_partition_reassignments, elect_leaders
from klamm.broker.kafka.handlers.shared.fetch_request import FetchPartition, FetchRequest
from klamm.broker.kafka.handlers.shared.fetch_session import FetchSessions
from klamm.broker.kafka.table import APIS
from klamm.broker.replication.partition_request import FetchOutcome
from klamm.broker.rpc.entry_count import has_lists, has_more_entries
from klamm.broker.rpc.entry_guard import EntryGuard
from klamm.broker.security.identity import NOBODY
from klamm.cluster.security.acls import Operation, ResourceType
from klamm.node.security.authorization import Authorization
from klamm.proto import broker_pb2
from klamm.proto.broker_pb2_grpc import BrokerStub, add_BrokerServicer_to_server
from klamm.proto.command_pb2 import Command
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import ENTRIES_PER_COMMAND_MAX
from klamm.proto.kafka_types import ELEMENTS_FOR_ANYBODY, ELEMENTS_MAX
from klamm.transport.channels import broker_server, client_channel, open_port

CHECKED = Authorization(True)
TOO_MANY = ELEMENTS_FOR_ANYBODY + 1
EMPTY_TOPICS = struct.pack(">i", TOO_MANY) + bytes(6) * TOO_MANY
BODIES = {
    ("produce", 3): struct.pack(">hhi", -1, 1, 0) + EMPTY_TOPICS,
    ("fetch", 4): struct.pack(">iiiib", -1, 0, 0, 1, 0) + EMPTY_TOPICS,
    ("list_offsets", 1): struct.pack(">i", -1) + EMPTY_TOPICS,  # stands for all that share one decoder
}


def test_the_limit_grows_with_what_a_client_may_see(tmp_path: Path) -> None:
    async def main() -> None:
        async with one_broker(tmp_path, authorization=CHECKED) as (broker, _):
            client = ClientView(broker.context, NOBODY)
            await broker.create_topic("seen", [1], [1])
            await broker.create_topic("hidden")
            assert client.entries_max() == ELEMENTS_FOR_ANYBODY
            await add(broker, entry(Operation.READ, ResourceType.TOPIC, "seen"))
            assert client.entries_max() == ELEMENTS_FOR_ANYBODY + 6
            await add(broker, entry(Operation.ALTER, ResourceType.CLUSTER))
            assert client.entries_max() == ELEMENTS_MAX

    run_as_a_broker_does(main())


async def is_answered(served: Serving, name: str, version: int) -> bool:
    async with served.client() as client:
        client.send_body(name, version, BODIES[name, version], flexible=False)
        try:
            await client.receive_frame()
        except OSError, asyncio.IncompleteReadError:
            return False
        return True


@pytest.mark.hole("15-kafka-entries")
@pytest.mark.job("slow")
def test_a_kafka_request_has_no_more_entries_than_permissions_explain(tmp_path: Path) -> None:
    assert {api.name for api in APIS.values() if api.by_hand} <= {name for name, _ in BODIES}

    async def main() -> None:
        async with one_broker(tmp_path, authorization=CHECKED) as (broker, served):
            await broker.create_topic("t")
            assert not any([await is_answered(served, *api) for api in BODIES])
            await add(broker, entry(Operation.DESCRIBE, ResourceType.TOPIC, "t"))
            assert all([await is_answered(served, *api) for api in BODIES])

    run_as_a_broker_does(main())


@pytest.mark.job("slow")
def test_a_fetch_session_does_not_grow_beyond_the_limit_of_its_client() -> None:
    def fetch(session_id: int, epoch: int, numbers: range) -> ErrorCode:
        wanted = [FetchPartition("t", None, number, -1, 0, -1, 1) for number in numbers]
        request = FetchRequest(-1, 0, 0, 1, False, session_id, epoch, wanted, [], "")
        context = sessions.context(request, 12, 0, "User:ann", lambda: TOO_MANY)
        return context.response([(each, FetchOutcome(ErrorCode.NONE)) for each in wanted])[0]

    sessions = FetchSessions(1, lambda: 7)
    assert fetch(0, 0, range(1)) is fetch(7, 1, range(TOO_MANY)) is ErrorCode.NONE
    assert fetch(7, 2, range(TOO_MANY, TOO_MANY + 1)) is ErrorCode.FETCH_SESSION_ID_NOT_FOUND


@asynccontextmanager
async def over_grpc(broker: OneBroker) -> AsyncIterator[BrokerStub]:
    service = grpc_service(
        commands=broker.context.admin,
        groups=broker.groups,
        replica_manager=broker.replica_manager,
        authorization=CHECKED,
        image=broker.context.image,
    )
    server = broker_server(EntryGuard(service.entries_max))
    add_BrokerServicer_to_server(service, server)
    port = open_port(server, "127.0.0.1:0", None)
    await server.start()
    try:
        async with client_channel(f"127.0.0.1:{port}") as channel:
            yield BrokerStub(channel)
    finally:
        await server.stop(0)


def with_entries(message: Any, count: int) -> Any:
    """Fills the first list that the message has, at whatever depth."""
    for field in message.DESCRIPTOR.fields:
        value = getattr(message, field.name)
        if hasattr(value, "add"):
            for _ in range(count):
                value.add()
            return message
        if hasattr(value, "extend"):
            value.extend(["t" if field.type == field.TYPE_STRING else 0] * count)
            return message
        if field.message_type is not None and has_lists(field.message_type):
            with_entries(value, count)
            return message
    raise AssertionError(f"{message.DESCRIPTOR.name} has no list")


@pytest.mark.hole("15-grpc-entries")
@pytest.mark.job("slow")
def test_no_grpc_request_has_more_entries_than_permissions_explain(tmp_path: Path) -> None:
    methods = [each for each in broker_pb2.DESCRIPTOR.services_by_name["Broker"].methods if has_lists(each.input_type)]
    assert {"CreateTopics", "ProduceStream", "ListGroups"} <= {method.name for method in methods}

    async def main() -> None:
        async with one_broker(tmp_path, authorization=CHECKED) as (broker, _), over_grpc(broker) as stub:
            for method in methods:
                request, call = with_entries(GetMessageClass(method.input_type)(), TOO_MANY), getattr(stub, method.name)
                with pytest.raises(grpc.aio.AioRpcError, match="a request may have 10000 entries"):
                    await (call(iter([request])).read() if method.client_streaming else call(request))
            await broker.create_topic("t")
            await add(broker, entry(Operation.DESCRIBE, ResourceType.TOPIC, "t"))
            response = await stub.GetMetadata(with_entries(broker_pb2.MetadataRequest(), TOO_MANY))  # type: ignore[misc]
            assert [topic.name for topic in response.topics] == ["t"]

    run_as_a_broker_does(main())


@pytest.mark.parametrize(
    ("message", "entries"),
    [
        (broker_pb2.ListTransactionsRequest(states=["a", ""], producer_ids=[1, -1, 300]), 5),
        (broker_pb2.ProduceRequest(acks=-1, partitions=[{"records": bytes(500)}, {}]), 2),  # type: ignore[list-item]
        (
            Command(
                create_topics={"topics": [{"assignments": [{"broker_ids": [1, 2]}], "configs": {"a": "b"}}, {}]}  # type: ignore[arg-type]
            ),
            6,
        ),
    ],
)
def test_entries_are_counted_at_every_depth(message: Any, entries: int) -> None:
    data = message.SerializeToString()
    assert not has_more_entries(data, message.DESCRIPTOR, entries)
    assert has_more_entries(data, message.DESCRIPTOR, entries - 1)


def test_a_field_that_is_repeated_without_being_a_list_has_a_limit_too() -> None:
    once = broker_pb2.MetadataRequest(all_topics=True)
    assert has_more_entries(once.SerializeToString() * 100, once.DESCRIPTOR, 10)


def test_commands_of_a_client_without_permissions_do_not_reach_the_controllers(tmp_path: Path) -> None:
    async def main() -> None:
        async with one_broker(tmp_path, authorization=CHECKED) as (broker, _):
            commands = ClientView(broker.context, NOBODY).commands
            by_id, empty, long = Command(), Command(), Command()
            by_id.delete_topics.topics.add(topic_id=uuid4().bytes)
            empty.create_topics.SetInParent()
            with_entries(long.create_partitions, ENTRIES_PER_COMMAND_MAX + 1)
            [unknown] = (await commands.submit(by_id, 1_000)).delete_topics.topics
            assert unknown.error_code == ErrorCode.UNKNOWN_TOPIC_ID
            assert (await commands.submit(empty, 1_000)).error_code == ErrorCode.NONE
            assert (await commands.submit(long, 1_000)).error_code == ErrorCode.INVALID_REQUEST
            assert not broker.kafka.controllers.commands
            assert broker.context.authorizer.denials == 0

    run_as_a_broker_does(main())


@pytest.mark.parametrize(
    ("handler", "copy", "values"),
    [
        (elect_leaders, "TopicPartitionReference", {"topic_partitions": [{"partitions": [0]}]}),
        (alter_partition_reassignments, "ReassignablePartition", {"topics": [{"partitions": [{}]}]}),
        (alter_client_quotas, "ClientQuota", {"entries": [{"entity": [{}], "ops": [{"value": 1.0}]}]}),
    ],
)
def test_no_name_is_copied_for_each_entry_before_the_permission_is_checked(
    handler: Any, copy: str, values: dict[str, Any], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(handler, copy, None)

    async def main() -> None:
        async with one_broker(tmp_path, authorization=CHECKED) as (broker, _):
            response = await broker.kafka.ask_async(handler.__name__.rpartition(".")[2], 1, **values)
            assert "cluster_authorization_failed" in repr(response).lower()

    run_as_a_broker_does(main())
