"""The program of the row "scan". It prints its processor time for each format and way, in µs a record.

python frames.py COUNT avro|json...
"""

import gc
import io
import json
import random
import sys
import time
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from functools import cache, partial
from typing import Any

import fastavro
import orjson
import polars as pl
import pyarrow as pa
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from klamm.deploy.local import LocalCluster
from klamm.tables import scan

PARTITIONS = 3
RUNS = 2
PLACE = {"partition": pa.int32(), "offset": pa.int64(), "timestamp": pa.int64(), "key": pa.binary()}
type Row = dict[str, Any]


def orders(count: int) -> pl.DataFrame:
    pick, start = random.Random(1).choice, datetime(2026, 1, 1, tzinfo=UTC)
    return pl.DataFrame(
        {
            "id": number,
            "customer": f"customer-{pick(range(50_000))}",
            "item": pick(["tea", "flour", "orange juice"]),
            "count": pick(range(200)),
            "price": pick(range(10_000)) / 100,
            "paid": number % 5 > 0,
            "at": start + timedelta(milliseconds=number),
            "note": None if number % 3 else "leave it at the door",
            "tags": ["gift", "urgent", "cold"][number % 4 :],
            "address": {"city": pick(["Lyon", "Porto", "Tallinn"]), "zip": pick(range(10_000))},
            "channel": pick(["web", "shop"]),
        }
        for number in range(count)
    )


class Topic:
    """A topic in one format, with the ways that people write and read it without Klamm."""

    def __init__(self, cluster: LocalCluster, form: str, frame: pl.DataFrame) -> None:
        self.form, self.frame = form, frame
        self.arguments: Row = {"bootstrap_servers": cluster.bootstrap_servers, "registry_url": cluster.registry_url}
        self.settings = {"bootstrap.servers": cluster.kafka_bootstrap_servers}
        self.registry = SchemaRegistryClient({"url": cluster.registry_url})
        self.context = SerializationContext(form, MessageField.VALUE)

    def schema(self, is_new: bool) -> Any:
        """The text of a version. Only the new one has the field `channel`."""
        if self.form == "avro":
            address = [{"name": "city", "type": "string"}, {"name": "zip", "type": "int"}]
            types: list[Any] = ["long", "string", "string", "int", "double", "boolean"]
            types += [{"type": "long", "logicalType": "timestamp-millis"}, ["null", "string"]]
            types += [{"type": "array", "items": "string"}, {"type": "record", "name": "Address", "fields": address}]
            fields = [{"name": name, "type": of} for name, of in zip(self.frame.columns, types, strict=False)]
            fields += [{"name": "channel", "type": "string", "default": ""}] * is_new
            return json.dumps({"type": "record", "name": "Order", "fields": fields})
        text, closed = {"type": "string"}, {"type": "object", "additionalProperties": False}
        types = [{"type": each} for each in ("integer", "string", "string", "integer", "number", "boolean")]
        types += [text | {"format": "date-time"}, {"type": ["string", "null"]}, {"type": "array", "items": text}]
        types += [closed | {"properties": {"city": text, "zip": {"type": "integer"}}}, *[text] * is_new]
        return json.dumps(closed | {"title": "Order", "properties": dict(zip(self.frame.columns, types, strict=False))})

    def serializer(self, is_new: bool) -> Callable[[Row], Any]:
        schema = self.schema(is_new)
        if self.form == "avro":
            return partial(AvroSerializer(self.registry, schema), ctx=self.context)
        as_json = JSONSerializer(schema, self.registry, conf={"validate": False})
        return lambda row: as_json(row | {"at": row["at"].isoformat()}, self.context)

    def produce(self, frame: pl.DataFrame, headers: Any = None) -> None:
        serialize = self.serializer("channel" in frame.columns)
        tuning = {"enable.idempotence": True, "compression.type": "lz4", "linger.ms": 100}
        producer = Producer(self.settings | tuning | {"queue.buffering.max.messages": 0})
        for row in frame.iter_rows(named=True):
            producer.produce(self.form, serialize(row), row["customer"], headers=headers)
        assert producer.flush(300) == 0

    def deserializer(self, is_expert: bool) -> Callable[[Any], Any]:
        schema = self.schema(True)
        if self.form == "json" and is_expert:
            return lambda data: orjson.loads(data[5:])
        if self.form == "json":
            return partial(JSONDeserializer(schema, None, self.registry, {"validate": False}), ctx=self.context)
        if not is_expert:
            return partial(AvroDeserializer(self.registry), ctx=self.context)

        @cache
        def parsed(start: bytes) -> Any:
            return fastavro.parse_schema(json.loads(self.registry.get_schema(int.from_bytes(start)).schema_str or ""))

        return lambda data: fastavro.schemaless_reader(io.BytesIO(data[5:]), parsed(data[:5]))

    def consume(self, *, is_expert: bool) -> pl.DataFrame:
        deserialize, count = self.deserializer(is_expert), self.frame.height
        consumer = Consumer(self.settings | {"group.id": "frames", "fetch.queue.backoff.ms": 10})
        consumer.assign([TopicPartition(self.form, partition, 0) for partition in range(PARTITIONS)])
        rows: list[Row] = []
        if is_expert:
            gc.disable()
        while len(rows) < count:
            for message in consumer.consume(min(10_000, count - len(rows)), 1):
                rows.append(row := deserialize(message.value()))
                row["partition"], row["offset"] = message.partition(), message.offset()
                row["timestamp"], row["key"] = message.timestamp()[1], message.key()
        consumer.close()
        if is_expert:
            known = {each.name: each.type for each in self.frame.head(0).to_arrow().schema}
            known |= {"at": pa.string()} if self.form == "json" else {}
            of = pa.struct(known | PLACE)
            frame = pl.DataFrame(pa.RecordBatch.from_struct_array(pa.array(rows, of)))
        else:
            frame = pl.DataFrame(rows, infer_schema_length=None)
        rows.clear()
        gc.enable()
        return frame.with_columns(pl.col("at").str.to_datetime("%+")) if self.form == "json" else frame

    def scan(self) -> pl.DataFrame:
        return pl.DataFrame(scan(self.form, **self.arguments))


def _best(work: Callable[[], Any], count: int) -> tuple[float, Any]:
    times = []
    for _ in range(RUNS):
        began = time.process_time()
        result = work()
        times.append(time.process_time() - began)
    return 1e6 * min(times) / count, result


def reading(topic: Topic) -> Iterator[float]:
    frame, old = topic.frame, topic.frame.height * 3 // 5
    for part in (frame[:old].drop("channel"), frame[old:]):
        topic.produce(part, [("source", b"shop-1")])
    for way in (topic.scan, partial(topic.consume, is_expert=False), partial(topic.consume, is_expert=True)):
        cost, found = _best(way, frame.height)
        assert found.height == frame.height
        assert found.select("id", "count").sum().rows() == frame["id", "count"].sum().rows()
        yield cost


def main(count: str, *forms: str) -> None:
    frame = orders(int(count))
    settings = {"num.partitions": PARTITIONS}
    with LocalCluster(1, 1, combined=True, registry=True, spare=False, settings=settings) as cluster:
        print(*[cost for form in forms for cost in reading(Topic(cluster, form, frame))])


if __name__ == "__main__":
    main(*sys.argv[1:])
