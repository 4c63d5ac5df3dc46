"""Finds the mistakes that show in produce requests alone."""

from collections import defaultdict
from collections.abc import Hashable, Iterator
from itertools import permutations
from typing import Final

from ...proto.client_warnings.catalog import RECORD_ERRORS, ClientWarning, WarningKind
from ...proto.client_warnings.libraries import Library, divides_batches, recognize, without_serial_number
from .history import History, Part

SINGLE_USE_PRODUCERS_MIN: Final = 10
_KEYS_MIN: Final = 3
"""With fewer keys, chosen partitions may agree with a hash function by chance."""
_WRITERS_MAX: Final = 30
"""The most producers that are examined for one topic. Each is compared with all others."""
_CRC_MASK: Final = 0xFFFFFFFF
_RECORD_ERRORS: Final = frozenset(error.name for error in RECORD_ERRORS)

type _Keys = dict[int, Part]
"""A batch for the hash of each key that one producer has written to one topic."""


def refused_records(history: History) -> Iterator[ClientWarning]:
    """Finds records that a broker has refused without the program noticing.

    There is no warning if the test has injected the error, the library splits the batch, or the client shows that it
    has noticed. Transactions are left to `incomplete_transaction`.
    """
    for batch in history.parts("Produce"):
        request = batch.request
        if batch.error not in _RECORD_ERRORS or request.transactional_id or "error(" in (request.fault or ""):
            continue
        is_divisible = batch.error == "MESSAGE_TOO_LARGE" and batch.seen.records > 1
        is_divided = is_divisible and divides_batches(recognize(request.library, request.client))
        if not is_divided and not history.may_be_dead_lettered(batch):
            yield batch.warning(WarningKind.REFUSED_RECORDS, error=batch.error)


def weak_acks(history: History) -> Iterator[ClientWarning]:
    """Finds producers without acks=all. The number of replicas does not matter, because the program keeps its setting
    in production.
    """
    warned: set[str] = set()
    for batch in history.parts("Produce"):
        if batch.request.acks in (0, 1) and batch.client not in warned:
            warned.add(batch.client)
            yield batch.warning(WarningKind.WEAK_ACKS, acks=batch.request.acks)


def duplicate_records(history: History) -> Iterator[ClientWarning]:
    """Finds records that a retry has written twice.

    A program may send equal records on purpose, so the warning needs a first attempt that looked like a failure to the
    client.
    """
    for batches in history.by_client_and_place("Produce"):
        unconfirmed: dict[int, tuple[Part, int]] = {}
        for batch in batches:
            if batch.seen.producer_id is not None or batch.seen.offset is None:
                continue
            for offset, record in enumerate(batch.seen.record_hashes, batch.seen.offset):
                if record in unconfirmed and _may_repeat(batch, unconfirmed[record][0]):
                    first, second = sorted((unconfirmed[record][1], offset))
                    yield batch.warning(WarningKind.DUPLICATE_RECORDS, first=first, second=second)
                    break
                if not batch.succeeded and batch.request.outcome != "pending":
                    unconfirmed.setdefault(record, (batch, offset))


def _may_repeat(batch: Part, failed: Part) -> bool:
    answered = failed.request.answered
    if answered is not None:
        return answered <= batch.began
    return batch.connection != failed.connection or batch.succeeded  # with gRPC, a call can break by itself


def producer_per_record(history: History) -> Iterator[ClientWarning]:
    """Finds programs that create a new producer for each record.

    A producer is identified by its id, or else by its connection. One that reconnects because of a fault does not
    count.
    """
    broken = {(request.broker, request.connection) for request in history.requests if request.fault}
    clients: dict[str, dict[Hashable, list[Part]]] = defaultdict(lambda: defaultdict(list))
    for batch in history.parts("Produce"):
        producer = batch.connection if batch.seen.producer_id is None else batch.seen.producer_id
        if not batch.error:
            clients[without_serial_number(batch.client)][producer].append(batch)
    for producers in clients.values():
        single = [batches[0] for batches in producers.values() if len(batches) == 1 and batches[0].seen.records == 1]
        single = [batch for batch in single if batch.connection not in broken]
        if len(single) < SINGLE_USE_PRODUCERS_MIN or 2 * len(single) <= len(producers):
            continue
        # Producers that work side by side stay connected, and a program that is killed must make a new one.
        ended = [batch for batch in single if history.are_closed([batch.request])]
        if 2 * len(ended) >= len(single) and not history.may_be_killed(single[0].request):
            yield single[0].warning(WarningKind.PRODUCER_PER_RECORD, count=len(single))


def key_in_two_partitions(history: History) -> Iterator[ClientWarning]:
    """Finds producers that send the same key to different partitions.

    A program may choose partitions itself, and a topic may get more partitions. So the warning needs two producers that
    each keep a key in one partition, and that differ in their library or in their use of CRC-32, which is librdkafka's
    default.
    """
    topics: dict[tuple[str, int], dict[Hashable, _Keys | None]] = defaultdict(dict)
    for batch in history.parts("Produce"):
        if batch.seen.offset is None or not batch.seen.partition_count or not batch.seen.key_hashes:
            continue
        writers = topics[batch.seen.topic, batch.seen.partition_count]
        writer = without_serial_number(batch.client), batch.request.library, batch.seen.producer_id
        keys = writers.setdefault(writer, {})
        if keys is not None and any(keys.setdefault(key, batch).place != batch.place for key in batch.seen.key_hashes):
            writers[writer] = None
    for writers in topics.values():
        steady = [keys for keys in writers.values() if keys][:_WRITERS_MAX]
        ranked = [(keys, _oddness(keys)) for keys in steady]
        for (keys, oddness), (others, other_oddness) in permutations(ranked, 2):
            if oddness > other_oddness:
                yield from _misplaced(keys, others)


def _oddness(keys: _Keys) -> int:
    """Returns 2 if the producer is seen to use CRC-32, 1 if its library is unknown or does not default to murmur2."""
    if len(keys) >= _KEYS_MIN and all(_is_placed_by_crc(key, batch) for key, batch in keys.items()):
        return 2
    return int(_library_of(next(iter(keys.values()))) in (Library.LIBRDKAFKA, Library.UNKNOWN))


def _is_placed_by_crc(key: int, batch: Part) -> bool:
    return (key & _CRC_MASK) % (batch.seen.partition_count or 1) == batch.seen.partition


def _library_of(batch: Part) -> Library:
    return recognize(batch.request.library, batch.client)


def _misplaced(keys: _Keys, others: _Keys) -> Iterator[ClientWarning]:
    for key, batch in keys.items():
        other = others.get(key)
        if other is not None and other.place != batch.place:
            facts = {"other_client": other.client, "other_partition": other.seen.partition}
            yield batch.warning(WarningKind.KEY_IN_TWO_PARTITIONS, **facts)
            return
