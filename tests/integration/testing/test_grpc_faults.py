"""Faults and recorded requests at the gRPC listener. tests/integration/testing/test_sdk_under_faults.py has the SDK's
reactions to them."""

from collections.abc import Iterator

import grpc
import pytest
from harness.record_batches import YESTERDAY_MS, record_batch
from harness.waiting import WAIT_S
from klamm.client import Admin, Consumer, NewTopic, Producer, TopicPartition
from klamm.proto import broker_pb2 as pb
from klamm.proto.broker_pb2_grpc import BrokerStub
from klamm.proto.errors import ClusterAuthorizationFailedError, InvalidRecordError, SaslAuthenticationFailedError
from klamm.testing import Kit

ORDERS = TopicPartition("orders", 0)


@pytest.fixture
def producer(klamm: Kit) -> Iterator[Producer]:
    with Producer(**klamm.client_settings("klamm"), client_id="shop") as made:
        yield made


def test_calls_are_recorded_under_the_names_of_kafka(klamm: Kit) -> None:
    klamm.topic("orders").seed(["a", "b"])
    klamm.topic("invoices")
    settings = {**klamm.client_settings("klamm"), "client_id": "shop"}
    with (
        Consumer("orders", **settings, group_id="billing", auto_offset_reset="earliest") as consumer,
        Producer(**settings, transactional_id="billing-1") as producer,
        producer.transaction(consumer),
    ):
        producer.send("invoices", next(consumer).value + next(consumer).value)
    seen = klamm.requests()
    assert {(each.client, each.library, each.version, each.user) for each in seen} == {("shop", "klamm", None, None)}
    assert {each.api for each in seen} - {"Heartbeat"} == {
        *("Metadata", "FindCoordinator", "JoinGroup", "SyncGroup", "OffsetFetch", "ListOffsets", "Fetch", "LeaveGroup"),
        *("InitProducerId", "Produce", "TxnOffsetCommit", "EndTxn"),
    }
    fetched = next(each for each in klamm.requests("Fetch", topic="orders") if not each.error).partitions[0]
    produced = klamm.requests("Produce", topic="invoices", transactional_id="billing-1")[-1]
    committed = klamm.requests("TxnOffsetCommit", group="billing")[-1]
    assert (fetched.offset, fetched.records) == (0, 2)
    assert (produced.acks, produced.partitions[0].offset, produced.partitions[0].sequence) == (-1, 0, 0)
    assert (committed.partitions[0].offset, committed.member_id) == (2, klamm.requests("JoinGroup")[-1].member_id)
    assert klamm.requests("EndTxn")[-1].committed


def test_an_error_for_one_partition_leaves_the_other_one_alone(klamm: Kit) -> None:
    orders = klamm.topic("orders", partitions=2)
    if orders.leader(1) != orders.leader(0):
        orders.move_leader(1, to=orders.leader(0))
    klamm.on("Produce", topic="orders", partition=0).error("INVALID_RECORD")
    with Producer(**klamm.client_settings("klamm"), linger_ms=60_000) as producer:
        refused, written = (producer.send("orders", b"a", partition=number) for number in range(2))
        with pytest.raises(InvalidRecordError):
            producer.flush()
        assert isinstance(refused.exception, InvalidRecordError)
    assert (written.get().offset, [record.partition for record in orders.records()]) == (0, [1])


def test_no_batch_overtakes_one_that_is_held(klamm: Kit, producer: Producer) -> None:
    orders = klamm.topic("orders")
    producer.send("orders", b"a").get()
    with klamm.on("Produce").hold() as held:
        producer.send("orders", b"b")
        held.wait()
        last = producer.send("orders", b"c")
        klamm.wait_until(lambda: [each.outcome for each in klamm.requests("Produce")[-2:]] == ["pending"] * 2)
        assert len(orders.records()) == 1
        held.release()
        assert last.get().offset == 2


def test_a_held_call_is_done_after_its_client_has_left(klamm: Kit) -> None:
    klamm.topic("orders")
    settings = klamm.client_settings("klamm")
    with klamm.on("OffsetCommit").hold() as held:
        consumer = Consumer(**settings, group_id="billing", enable_auto_commit=False)
        assert consumer.committed(ORDERS) is None
        consumer.commit_async({ORDERS: 7})
        held.wait()
        consumer.close(timeout_ms=0)
        held.release()
    with Consumer(**settings, group_id="billing") as other:
        klamm.wait_until(lambda: other.committed(ORDERS) == 7)


def test_a_throttle_delays_the_next_call(klamm: Kit) -> None:
    klamm.topic("orders")
    with Consumer(**klamm.client_settings("klamm")) as consumer:
        consumer.end_offsets([ORDERS])
        klamm.on("ListOffsets").throttle(0.1)
        consumer.end_offsets([ORDERS])
        consumer.end_offsets([ORDERS])
    *_, throttled, after = klamm.requests("ListOffsets")
    assert after.answered is not None and after.answered >= throttled.began + 0.1


def test_an_error_for_a_whole_command_ends_the_call(klamm: Kit) -> None:
    klamm.on("CreateTopics").error("CLUSTER_AUTHORIZATION_FAILED", after_work=True)
    with Admin(**klamm.client_settings("klamm")) as admin:
        with pytest.raises(ClusterAuthorizationFailedError):
            admin.create_topics([NewTopic("orders")])
        klamm.wait_until(lambda: "orders" in admin.list_topics())
    [seen] = klamm.requests("CreateTopics", topic="orders")
    assert seen.error == "CLUSTER_AUTHORIZATION_FAILED"


def test_a_single_produce_of_another_grpc_client_is_hit_too(klamm: Kit) -> None:
    orders = klamm.topic("orders")
    klamm.on("Produce").lose_response()
    batch = pb.PartitionProduceRequest(
        topic="orders", current_leader_epoch=-1, records=bytes(record_batch(timestamps=YESTERDAY_MS))
    )
    address = klamm.cluster.layout.node(orders.leader()).address
    with grpc.insecure_channel(address) as channel, pytest.raises(grpc.RpcError) as raised:
        BrokerStub(channel).Produce(pb.ProduceRequest(acks=-1, timeout_ms=30_000, partitions=[batch]), timeout=WAIT_S)
    assert (raised.value.code(), len(orders.records())) == (grpc.StatusCode.UNAVAILABLE, 1)


@pytest.mark.klamm(brokers=1, secure=True)
def test_faults_are_aimed_at_users_and_at_logins(klamm: Kit, producer: Producer) -> None:
    orders = klamm.topic("orders")
    klamm.cluster.allow("app", "write", topic="orders")
    klamm.on("SaslAuthenticate").error("SASL_AUTHENTICATION_FAILED")
    with pytest.raises(SaslAuthenticationFailedError):
        producer.send("orders", b"a")
    klamm.on("Produce", user="app").lose_response()
    assert (producer.send("orders", b"a").get().offset, len(orders.records())) == (0, 1)
    assert [(each.user, each.outcome) for each in klamm.requests("Produce")] == [
        ("app", "response_lost"),
        ("app", "answered"),
    ]
