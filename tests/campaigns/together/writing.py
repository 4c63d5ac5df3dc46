"""Makes records, and writes them with the SDK or with confluent-kafka."""

import json
import struct
from contextlib import contextmanager

import confluent_kafka
from harness.waiting import WAIT_S
from klamm.client import Producer
from klamm.schemas.registry_client import RegistryClient, RegistrySettings

from .model import Record, expect

_KEYS = {"a": b"ann", "b": b"bob", "e": b"eve"}
_TRANSACTIONAL_ID = "writer"


def new_records(world, topic, letters):
    """A, B and E are values of three keys, and a, b and e their tombstones. X has no key, if the topic permits that."""
    records = []
    for letter in letters:
        record_id = next(world.numbers)
        key = _KEYS.get(letter.lower(), b"any" if topic.is_compacted else None)
        records.append(Record(record_id, key, None if letter.islower() else b'{"n":%d}' % record_id))
    return records


def decoded_value(record):
    """Returns what a reader that knows the schemas makes of a value. Each version adds a field."""
    return {"n": record.id} | {f"since_{version}": True for version in range(2, record.schema_version + 1)}


def encode_with_schema(site, topic, records, version):
    """Registers this version of an Avro schema, and gives the records values in the registry's format."""
    added = [{"name": f"since_{number}", "type": "boolean", "default": False} for number in range(2, version + 1)]
    schema = {"type": "record", "name": "Event", "fields": [{"name": "n", "type": "double"}, *added]}
    registry = RegistryClient(RegistrySettings(url=site.registry_url()))
    path = f"/subjects/{topic.name}-value/versions"
    schema_id = registry.request("POST", path, {"schema": json.dumps(schema)})["id"]
    for record in records:
        if record.value is not None:
            record.schema_version = version
            record.value = struct.pack(">bI", 0, schema_id) + struct.pack("<d", record.id) + b"\1" * len(added)


def headers_of(record):
    """librdkafka compresses a batch only if that makes it smaller."""
    return [("id", b"%d" % record.id), ("padding", b"." * 40)]


@contextmanager
def sdk_producer(site, outcome):
    """The outcome is "plain" for no transaction, "commit" or "abort"."""
    with Producer(transactional_id=None if outcome == "plain" else _TRANSACTIONAL_ID, **site.servers) as producer:
        if outcome != "plain":
            producer.begin_transaction()
        yield producer
        if outcome != "plain":
            getattr(producer, f"{outcome}_transaction")()


def write_with_sdk(site, topic, records, outcome):
    with sdk_producer(site, outcome) as producer:
        sent = [producer.send(topic.name, each.value, key=each.key, headers=headers_of(each)) for each in records]
        for record, future in zip(records, sent, strict=True):
            record.partition = future.get().partition
            record.offset = future.get().offset


def write_with_confluent(site, topic, records, outcome):
    if outcome == "plain":
        _produce(_confluent_producer(site, {"compression.type": "lz4"}), topic, records)
    else:
        producer = begin_with_confluent(site, topic, records, _TRANSACTIONAL_ID)
        getattr(producer, f"{outcome}_transaction")(WAIT_S)


def begin_with_confluent(site, topic, records, transactional_id):
    """Writes the records in a transaction that stays open. Returns its producer."""
    producer = _confluent_producer(site, {"transactional.id": transactional_id, "transaction.timeout.ms": 600_000})
    producer.init_transactions(WAIT_S)
    producer.begin_transaction()
    _produce(producer, topic, records)
    return producer


def _confluent_producer(site, settings):
    return confluent_kafka.Producer(
        site.librdkafka | {"partitioner": "murmur2_random", "enable.idempotence": True} | settings
    )


def _produce(producer, topic, records):
    errors = []

    def note_place(record):
        def on_delivery(error, message):
            if error is None:
                record.partition = message.partition()
                record.offset = message.offset()
            else:
                errors.append(error)

        return on_delivery

    producer.list_topics(topic.name, WAIT_S)  # or librdkafka may look for the topic only after a second
    for record in records:
        producer.produce(
            topic.name, record.value, record.key, headers=headers_of(record), on_delivery=note_place(record)
        )
        if record.id % 3 == 0:  # batches of several sizes
            producer.flush(WAIT_S)
    producer.flush(WAIT_S)
    expect(all(record.offset >= 0 for record in records), "failed write", f"{topic.name}: {errors}")


WRITERS = {"sdk": write_with_sdk, "confluent": write_with_confluent}
