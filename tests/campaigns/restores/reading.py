"""Reads the history of a campaign from the journals, the last cluster and the sink's table."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

from harness.iceberg import read_twice
from klamm.client import BadRecordError, Consumer, ConsumerRecord, TopicPartition

from campaigns.restores.clients import Clients
from campaigns.restores.history import Disaster, History, OrderRow, Place, Result
from campaigns.restores.programs import (
    BALANCES,
    DEAD_JOBS,
    DEAD_ORDERS,
    ENTRIES,
    INVOICES,
    JOBS,
    ORDERS,
    RECEIPTS,
    Amount,
    Setup,
)


def read_history(clients: Clients, disasters: list[Disaster]) -> History:
    """Reads everything with new clients, which know only the schemas that the registry still has."""
    setup = clients.setup
    rows = read_twice(Path(setup.lake, ORDERS), "_key", "_topic_partition", "_offset", "cents")
    return History(
        disasters=disasters,
        acked_orders=clients.acks(ORDERS),
        acked_jobs=clients.acks(JOBS),
        acked_entries=clients.acks(ENTRIES),
        orders=[
            OrderRow(int(record.key), Place(record.partition, record.offset), _cents_of(record))
            for record in _records(setup, ORDERS)
        ],
        table=[OrderRow(int(key), Place(partition, offset), cents) for key, partition, offset, cents in rows],
        invoices=_results(setup, INVOICES) + _results(setup, DEAD_ORDERS),
        jobs=[int(record.key) for record in _records(setup, JOBS)],
        job_results=_results(setup, RECEIPTS) + _results(setup, DEAD_JOBS),
        entries=[int(record.key) for record in _records(setup, ENTRIES)],
        balances={int(record.key): _cents_of(record) for record in _records(setup, BALANCES)},
    )


def _results(setup: Setup, topic: str) -> list[Result]:
    return [Result(int(record.key), 1000 * record.timestamp, _cents_of(record)) for record in _records(setup, topic)]


def _cents_of(record: ConsumerRecord[Any]) -> int | None:
    if isinstance(record.value, Amount):
        return record.value.cents
    if record.topic in (RECEIPTS, BALANCES) and record.value is not None:
        return int(record.value)
    return None


def _records(setup: Setup, topic: str) -> Iterator[ConsumerRecord[Any]]:
    """Yields all committed records. One that cannot be decoded keeps its bytes."""
    arguments = setup.klamm | {"isolation_level": "read_committed", "auto_offset_reset": "earliest"}
    if topic in (ORDERS, INVOICES):
        arguments |= {"value_type": Amount, "registry": setup.registry()}
    with Consumer(**arguments) as consumer:
        partitions = [TopicPartition(topic, number) for number in consumer.partitions_for_topic(topic) or ()]
        consumer.assign(partitions)
        ends = consumer.end_offsets(partitions)
        while any(consumer.position(partition) < end for partition, end in ends.items()):
            try:
                for records in consumer.poll(timeout_ms=200).values():
                    yield from records
            except BadRecordError as error:
                yield error.record
                consumer.seek(TopicPartition(topic, error.partition), error.offset + 1)
