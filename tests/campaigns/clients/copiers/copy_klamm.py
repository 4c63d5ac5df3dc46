"""Copies with the SDK, as docs/use/transactions.md shows it."""

import sys

from klamm.client import Consumer, KafkaTimeoutError, Producer, ProducerFencedError, TransactionAbortableError
from klamm.proto.errors import KafkaError

from campaigns.clients.client import HEARTBEAT_INTERVAL_MS, REQUEST_TIMEOUT_MS, SESSION_TIMEOUT_MS
from campaigns.clients.copiers.copy_journal import TRANSACTION_TIMEOUT_MS
from campaigns.clients.copiers.program import CALL_SECONDS, POLL_SECONDS, RECORDS_MAX, Copying
from campaigns.clients.copiers.topics import INPUT, OUTPUT, copy_of, places
from campaigns.history.copying import Ending


class _Abort(Exception):
    """Ends the block of a transaction, which is then aborted."""


def copy(copying: Copying) -> None:
    """Copies until the program must stop, or another copier has taken over."""
    settings = copying.settings
    common = {
        **settings.connection,
        "client_id": f"{settings.group}-{settings.start}",
        "request_timeout_ms": REQUEST_TIMEOUT_MS,
    }
    with (
        Producer(
            **common,
            transactional_id=settings.transactional_id,
            transaction_timeout_ms=TRANSACTION_TIMEOUT_MS,
            max_block_ms=int(CALL_SECONDS * 1000),
        ) as producer,
        Consumer(
            INPUT,
            **common,
            group_id=settings.group,
            auto_offset_reset="earliest",
            isolation_level="read_uncommitted",
            max_poll_records=RECORDS_MAX,
            session_timeout_ms=SESSION_TIMEOUT_MS,
            heartbeat_interval_ms=HEARTBEAT_INTERVAL_MS,
        ) as consumer,
    ):
        while not copying.stopping.is_set():
            copying.rest()
            try:
                _copy_some(producer, consumer, copying)
            except ProducerFencedError as error:
                print(f"start {settings.start}: {error}", file=sys.stderr, flush=True)
                return
            except KafkaTimeoutError as error:  # "the program can simply go on"
                print(f"start {settings.start}: {error}", file=sys.stderr, flush=True)


def _copy_some(producer: Producer, consumer: Consumer, copying: Copying) -> None:
    """One transaction. :raises KafkaError: as the SDK does, except for transactions that were aborted"""
    journal = copying.journal
    name = None
    try:
        with producer.transaction(consumer) as transaction:
            polled = consumer.poll(POLL_SECONDS * 1000)
            if not polled:
                return
            name = journal.opens()
            sources = {}
            for (_, partition), records in polled.items():
                sources[partition] = (records[0].offset, records[-1].offset + 1)
                for record in records:
                    for place in places(partition):
                        producer.send(OUTPUT, copy_of(name, partition, record.offset), partition=place)
            copying.maybe_stall()
            commits = not copying.should_abort()
            journal.asks(name, sources, commits=commits)
            if not commits:
                raise _Abort
        ending, error = (Ending.COMMITTED if transaction.committed else Ending.FAILED), None
    except _Abort:
        ending, error = Ending.ABORTED, None
    except TransactionAbortableError as failure:
        ending, error = Ending.FAILED, failure
    except KafkaError as failure:
        if name is not None:
            journal.ended(name, Ending.FENCED if isinstance(failure, ProducerFencedError) else Ending.UNKNOWN, failure)
        raise
    if name is not None:
        journal.ended(name, ending, error or "")
