"""A nested Protobuf message after a map is the same message for every writer and reader."""

from typing import Any

import pyarrow
import pytest
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf.message_factory import GetMessageClass
from klamm.client import Consumer, Producer, TopicPartition
from klamm.schemas import Registry
from klamm.schemas.protobuf.files import load
from klamm.schemas.schema import Schema, SchemaType
from klamm.tables import scan, write
from klamm.testing import Kit

pytestmark = pytest.mark.job("schemas")

EVENTS = "message Paid { int64 paid = 1; } message Refunded { int64 refunded = 1; }"
ENTRY = "message TagsEntry { option map_entry = true; string key = 1; string value = 2; }"
TEXT = f'syntax = "proto3"; message Order {{ map<string, string> tags = 1; {EVENTS} }}'
AS_GENERATED = f'syntax = "proto3"; message Order {{ repeated TagsEntry tags = 1; {ENTRY} {EVENTS} }}'
REFUND_FROM_JAVA = bytes.fromhex("040002 0801")
"""What Confluent's Java serializer 8.3.1 writes after the id of `TEXT`."""


def message_class(name: str) -> Any:
    return GetMessageClass(load(Schema(SchemaType.PROTOBUF, AS_GENERATED)).pool.FindMessageTypeByName(name))


def test_refunds_stay_refunds_under_the_ids_of_a_text_and_of_a_descriptor(klamm: Kit) -> None:
    refunded = message_class("Order.Refunded")
    typed = {"value_type": message_class("Order.Paid") | refunded, "registry": Registry()}
    topic = klamm.topic("orders", partitions=1)
    [seeded] = topic.seed([{"refunded": 1}], schema=TEXT, message="Order.Refunded")
    assert seeded.value is not None and seeded.value[5:] == REFUND_FROM_JAVA
    write("orders", pyarrow.table({"refunded": [2]}), message="Order.Refunded")
    with Producer(**typed, value_schema="latest") as producer:
        producer.send("orders", refunded(refunded=3))
    with Producer(**typed) as producer:
        producer.send("orders", refunded(refunded=4))
    with SchemaRegistryClient({"url": klamm.registry_url}) as confluent, Producer() as raw_producer:
        context = SerializationContext("orders", MessageField.VALUE)
        raw_producer.send("orders", ProtobufSerializer(refunded, confluent)(refunded(refunded=5), context))
        assert confluent.get_versions("orders-value") == [1, 2]

    numbers = [1, 2, 3, 4, 5]
    assert pyarrow.table(scan("orders", progress=False))["refunded"].to_pylist() == numbers
    with Consumer(**typed, auto_offset_reset="earliest") as consumer:
        consumer.assign([TopicPartition("orders", 0)])
        assert [next(consumer).value for _ in numbers] == [refunded(refunded=number) for number in numbers]
