"""The clients of the campaign, one in each process. The arguments are its name, and a `Setup` as JSON.

They handle no errors, so whatever their libraries raise ends the process. Each acknowledged write is a line of their
output: `ID TIME`, and for an order also `PARTITION OFFSET`. The writers end when their input is closed.
"""

import itertools
import json
import logging
import select
import sys
import time
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

from klamm.client import Consumer, ConsumerRecord, Producer, ShareConsumer
from klamm.schemas import Registry
from pydantic import BaseModel

from campaigns.restores.history import account_of, delay_s_of, outcome_of, price_of

ORDERS: Final = "orders"
INVOICES: Final = "invoices"
DEAD_ORDERS: Final = "orders.dead"
JOBS: Final = "jobs"
RECEIPTS: Final = "receipts"
DEAD_JOBS: Final = "dlq.jobs"
ENTRIES: Final = "entries"
BALANCES: Final = "balances"
SERVICE_GROUP: Final = "billing"
QUEUE: Final = "workers"

SESSION_MS: Final = 3000
HEARTBEAT_MS: Final = 500
_MEMBER: Final[dict[str, Any]] = {"session_timeout_ms": SESSION_MS, "heartbeat_interval_ms": HEARTBEAT_MS}
_TRANSACTION_MS: Final = 5000
_PACE_S: Final = 0.15
_ORDERS_PER_SCHEMA: Final = 20


class Setup(NamedTuple):
    klamm: dict[str, Any]  # the settings of each library
    confluent: dict[str, Any]
    registry_url: str
    lake: str  # the folder of the sink's table

    def registry(self) -> Registry:
        return Registry(
            self.registry_url,
            user=self.klamm["sasl_plain_username"],
            password=self.klamm["sasl_plain_password"],
            ssl_cafile=self.klamm["ssl_cafile"],
        )


class Amount(BaseModel):
    """The value of an order or an invoice."""

    id: int
    cents: int


def now() -> int:
    return time.time_ns() // 1000


def write_orders(setup: Setup) -> None:
    """Changes the schema every few seconds, so that disasters also lose schemas that are still in use."""
    ids = _new_ids()
    for version, first_id in enumerate(ids):
        fields = [{"name": "id", "type": "long", "default": first_id}, {"name": "cents", "type": "long"}]
        if version % 2:  # a reader with the wrong version then swaps the values
            fields.reverse()
        schema = {"type": "record", "name": "Amount", "fields": fields}
        with Producer(value_type=Amount, value_schema=schema, registry=setup.registry(), **setup.klamm) as producer:
            for order_id in itertools.islice(ids, _ORDERS_PER_SCHEMA):
                order = Amount(id=order_id, cents=price_of(order_id))
                stored = producer.send(ORDERS, order, key=b"%d" % order_id).get()
                _note_ack(order_id, stored.partition, stored.offset)


def write_jobs(setup: Setup) -> None:
    with Producer(**setup.klamm) as producer:
        for job_id in _new_ids():
            producer.send(JOBS, b"%d" % price_of(job_id), key=b"%d" % job_id, delay=delay_s_of(job_id) or None).get()
            _note_ack(job_id)


def write_entries(setup: Setup) -> None:
    """Writes to a plain and a compacted topic in each transaction, over Kafka's protocol."""
    import confluent_kafka

    settings = {"transactional.id": ENTRIES, "transaction.timeout.ms": _TRANSACTION_MS, "reconnect.backoff.max.ms": 500}
    producer = confluent_kafka.Producer(setup.confluent | settings)
    producer.init_transactions()
    for entry in _new_ids():
        balance = outcome_of(entry)
        producer.begin_transaction()
        producer.produce(ENTRIES, b"", key=b"%d" % entry)
        producer.produce(BALANCES, None if balance is None else b"%d" % balance, key=b"%d" % account_of(entry))
        producer.commit_transaction()
        _note_ack(entry)


def bill_orders(setup: Setup) -> None:
    common: dict[str, Any] = {"registry": setup.registry(), **setup.klamm}
    orders = Consumer(
        ORDERS, value_type=Amount, group_id=SERVICE_GROUP, auto_offset_reset="earliest", **_MEMBER, **common
    )
    invoices = Producer(
        value_type=Amount, transactional_id=SERVICE_GROUP, transaction_timeout_ms=_TRANSACTION_MS, **common
    )

    def bill(record: ConsumerRecord[Amount]) -> None:
        invoices.send(INVOICES, record.value, key=record.key)
        if outcome_of(record.value.id) is None:  # after the send, so that the invoice must be withdrawn
            raise ValueError("this order cannot be billed")

    with orders, invoices:
        orders.run(bill, invoices, dead_letter_topic=DEAD_ORDERS, attempts=1)


def work_on_jobs(setup: Setup) -> None:
    with ShareConsumer(JOBS, group_id=QUEUE, **setup.klamm) as queue, Producer(**setup.klamm) as receipts:
        for job in queue:
            job_id = int(job.key)
            if outcome_of(job_id) is None:
                job.reject("this job cannot be done")
            else:
                receipts.send(RECEIPTS, job.value, key=job.key).get()
                job.accept()
                _note_ack(job_id)


def sink_orders(setup: Setup) -> None:
    from klamm.tables import sink

    sink(ORDERS, setup.lake, every_s=2, registry_url=setup.registry_url, **_MEMBER, **setup.klamm)


def _new_ids() -> Iterator[int]:
    while not select.select([sys.stdin], [], [], _PACE_S)[0]:
        yield now()


def _note_ack(write_id: int, *place: int) -> None:
    print(write_id, now(), *place, flush=True)


WRITERS: Final = {ORDERS: write_orders, JOBS: write_jobs, ENTRIES: write_entries}
PROGRAMS: Final = {**WRITERS, "service": bill_orders, "worker": work_on_jobs, "sink": sink_orders}

if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s")
    logging.getLogger("pyiceberg").setLevel(logging.WARNING)
    PROGRAMS[sys.argv[1]](Setup(*json.loads(sys.argv[2])))
