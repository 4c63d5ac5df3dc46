"""A client that gives compaction something to forget: it writes keys and opens a transaction, and a moment later it
deletes the keys and ends the transaction. Then it fills segments, so that the tombstones and the marker can go."""

import asyncio
from contextlib import suppress
from functools import partial
from typing import Any, Final

from klamm.client import AsyncProducer
from klamm.proto.errors import KafkaError
from simulator.kafka_clients import random_of
from simulator.ledger import Ledger, Place, Send
from simulator.transactional_clients import TIMEOUTS_MS
from simulator.worlds.cluster import ClusterWorld

_TOPIC: Final = "compacted"
_KEYS: Final = 3
_FILLER: Final = b"." * 500


async def churn(world: ClusterWorld, name: str) -> None:
    """Takes about four seconds."""
    servers = world.bootstrap_servers
    plain = AsyncProducer(bootstrap_servers=servers, linger_ms=1)
    transactional = AsyncProducer(
        bootstrap_servers=servers,
        linger_ms=1,
        transactional_id=name,
        max_block_ms=5_000,
        transaction_timeout_ms=max(TIMEOUTS_MS),
    )
    await plain.start()
    await transactional.start()
    ending = asyncio.ensure_future(_transact(world, name, transactional))
    keys = [f"{name}-{number}".encode() for number in range(_KEYS)]
    with suppress(KafkaError):
        for key in keys:
            await _send(world.ledger, plain, name, key, key)
        await asyncio.sleep(0.6)
        for key in keys:
            await _send(world.ledger, plain, name, key, None)
        for number in range(14):
            await _send(world.ledger, plain, name, b"filler", b"%s-%d%s" % (name.encode(), number, _FILLER))
            await asyncio.sleep(0.25)
    await ending
    await plain.close(120)
    await transactional.close(60)


async def _transact(world: ClusterWorld, name: str, producer: AsyncProducer) -> None:
    ledger, commits = world.ledger, random_of(world, name).random() < 0.3
    with suppress(KafkaError):
        await producer.begin_transaction()
        transaction = ledger.begins(name)
        value = transaction.name.encode()
        send = ledger.sent_in(transaction, name, Place(_TOPIC, -1), value, value)
        (await producer.send(_TOPIC, value, value, partition=0)).add_callback(partial(_acked, ledger, send))
        await asyncio.sleep(0.6)
        ledger.asks(transaction, commits=commits)
        await (producer.commit_transaction() if commits else producer.abort_transaction())
        transaction.confirmed = commits
        return
    with suppress(KafkaError):
        await producer.abort_transaction()


async def _send(ledger: Ledger, producer: AsyncProducer, name: str, key: bytes, value: bytes | None) -> None:
    send = ledger.sent(name, Place(_TOPIC, -1), value, key)
    future = await producer.send(_TOPIC, value, key, partition=0)
    future.add_callback(partial(_acked, ledger, send))
    future.add_errback(lambda _: None)  # the ledger keeps its outcome open, because it may have been written


def _acked(ledger: Ledger, send: Send, record: Any) -> None:
    ledger.acked(send, record.partition, record.offset)
